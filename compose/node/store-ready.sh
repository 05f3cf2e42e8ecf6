#!/bin/sh
# Whether the object store serves, and has its bucket.
get() { timeout 2 busybox wget -q -O - "http://127.0.0.1:$1"; }
if [ -e /tmp/seaweedfs ]; then
    # After a restart, objects cannot be read until the volumes have reported to the master.
    get 9000/healthz >/dev/null && get 9333/dir/status | grep -q '"DataNodes":\[{' &&
        get 8888/buckets/pipeline-data/ >/dev/null
else
    # Not health/live, which answers before MinIO has opened its data. The console starts last.
    get 9000/minio/health/cluster && get 9001/ >/dev/null
fi
