#!/bin/sh
# The object store, started with MinIO's command line, `server DIR --console-address :PORT`, and its environment.
# Its data is written to DIR; S3 answers on port 9000, its console on PORT.
# It is MinIO, unless the image has none or DIR has data of SeaweedFS: neither server reads the other's files.
# Both servers start with the bucket of the workers.
set -eu
bucket=pipeline-data
if [ $# -ne 4 ] || [ "$1" != server ] || [ "$3" != --console-address ]; then
    echo "store: expected: server DIR --console-address :PORT" >&2
    exit 2
fi
if [ ! -e "$2/filerldb2" ]; then
    if command -v minio >/dev/null; then
        export HOME=/tmp
        mkdir -p "$2/$bucket" # On a single drive, each folder is a bucket.
        exec minio "$@"
    fi
    if [ -e "$2/.minio.sys" ]; then
        echo "store: $2 has data of MinIO, which this image lacks: run make build where MinIO can be had," \
            "or remove the data with make sim-reset" >&2
        exit 1
    fi
fi

: >/tmp/seaweedfs # for store-ready
# Requests signed with these keys may do everything; other requests are refused.
export AWS_ACCESS_KEY_ID="$MINIO_ROOT_USER" AWS_SECRET_ACCESS_KEY="$MINIO_ROOT_PASSWORD"
export WEED_ADMIN_USER="$MINIO_ROOT_USER" WEED_ADMIN_PASSWORD="$MINIO_ROOT_PASSWORD"
unset AWS_ENDPOINT_URL
# Its other ports ask for no key. So all of them listen on 127.0.0.1, and only these two are passed on.
pass_on() { busybox nc -ll -p "$1" -e busybox nc 127.0.0.1 "$2" & }
pass_on 9000 8333
pass_on "${4#:}" 23646
exec weed mini -dir="$2" -bucket=$bucket -ip=127.0.0.1 -ip.bind=127.0.0.1 -s3.port=8333 -admin.port=23646 \
    -s3.port.iceberg=0 -s3.port.lance=0 -webdav=false -master.telemetry=false
