# Linux with Python and Redis, for running Crosswind on macOS and Windows. See docs/start/dev-container.md.
# BASE_IMAGE is any image of Debian 12 or newer.
ARG BASE_IMAGE=debian:bookworm-slim
FROM ${BASE_IMAGE}

# Celery needs tzdata, disks need fuse3, and iproute2 shows the network of hosts. Add the programs of your own system.
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        ca-certificates fuse3 git iproute2 make python3-venv redis-sentinel redis-server tzdata \
    && rm -rf /var/lib/apt/lists/*

# On Linux, give your own id, so that the container can write to your folders.
ARG USER_ID=1000
RUN useradd --create-home --shell /bin/bash --non-unique --uid "$USER_ID" dev
USER dev
RUN python3 -m venv /home/dev/venv
ENV PATH=/home/dev/venv/bin:$PATH LANG=C.UTF-8
WORKDIR /home/dev
CMD ["bash"]
