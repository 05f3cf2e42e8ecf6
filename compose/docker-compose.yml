# The simulated multi-cloud cluster: nine containers in three clouds' networks. `docker compose up` at the repository's
# root starts it, and so does `make sim-up`. Every variable is explained in .env.example.
#
#   net-aws  10.10.S.0/24   cp-aws-1 .11   worker-aws-1 .21  worker-aws-2 .22   minio .31
#   net-gcp  10.20.S.0/24   cp-gcp-1 .11   worker-gcp-1 .21
#   net-azure 10.30.S.0/24  cp-azure-1 .11 worker-azure-1 .21
#   edge     10.40.S.0/24   the gateway's leg to this machine, for published ports
#
# S is SUBNET. The host has no address in the clouds (inhibit_ipv4), so it is no way round the gateway, which has
# .2 from the engine and takes .1, where every container's default route leads. A control-plane node stands in all
# three clouds, with .111 (aws'), .112 (gcp's) or .113 (azure's) where it is not at home; names mean homes, always.
name: crosswind

x-homes: &homes
  cp-aws-1: 10.10.${SUBNET:-0}.11
  worker-aws-1: 10.10.${SUBNET:-0}.21
  worker-aws-2: 10.10.${SUBNET:-0}.22
  minio: 10.10.${SUBNET:-0}.31
  cp-gcp-1: 10.20.${SUBNET:-0}.11
  worker-gcp-1: 10.20.${SUBNET:-0}.21
  cp-azure-1: 10.30.${SUBNET:-0}.11
  worker-azure-1: 10.30.${SUBNET:-0}.21
  gateway: 10.40.${SUBNET:-0}.2

# The same once more for the gateway, and for whoever stands in more than one cloud; with the clients' places.
x-sites: &sites "\
  cp-aws-1=10.10.${SUBNET:-0}.11,worker-aws-1=10.10.${SUBNET:-0}.21,worker-aws-2=10.10.${SUBNET:-0}.22,\
  minio=10.10.${SUBNET:-0}.31,client-aws=10.10.${SUBNET:-0}.41,\
  cp-gcp-1=10.20.${SUBNET:-0}.11,worker-gcp-1=10.20.${SUBNET:-0}.21,client-gcp=10.20.${SUBNET:-0}.41,\
  cp-azure-1=10.30.${SUBNET:-0}.11,worker-azure-1=10.30.${SUBNET:-0}.21,client-azure=10.30.${SUBNET:-0}.41"

x-store: &store
  AWS_ENDPOINT_URL: http://minio:9000
  MINIO_ENDPOINT: http://minio:9000
  AWS_ACCESS_KEY_ID: ${MINIO_ROOT_USER:-crosswind}
  AWS_SECRET_ACCESS_KEY: ${MINIO_ROOT_PASSWORD:-crosswind-secret}
  AWS_DEFAULT_REGION: us-east-1

# Certificates for each role, which the control plane creates at its first start. No other container can read the
# keys of roles than its own.
x-certificates:
  - &worker-certificate certificates-worker:/tls/worker
  - &client-certificate certificates-client:/tls/client
  - &control-plane-certificate certificates-control-plane:/tls/control-plane

x-container: &container
  init: false # tini is in the images
  restart: "no" # a container that a fault has stopped stays stopped, until the fault is healed
  pull_policy: never
  extra_hosts: *homes
  labels:
    crosswind.slot: ${SUBNET:-0}
    crosswind.owner: &owner ${OWNER:-}
  tmpfs: [/run, /tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 5s
  logging:
    driver: json-file
    options: {max-size: 20m, max-file: "2"}

# Of the services that share an image, only the first builds it. Some engines refuse two builds of one name at once.
x-build: &build
  context: ..
  dockerfile: compose/Dockerfile
  args:
    BASE_IMAGE: ${BASE_IMAGE:-debian:bookworm-slim}
    MINIO_IMAGE: ${MINIO_IMAGE:-quay.io/minio/minio:RELEASE.2025-09-07T16-13-09Z}

x-health: &health
  interval: 1s # and five once it is healthy: see node/health.sh
  timeout: 15s
  retries: 10
  start_period: 120s # on a busy machine, a start takes longer than ten checks; the first success ends it

x-control-plane: &control-plane
  <<: *container
  image: crosswind/control-plane
  cap_add: [NET_ADMIN, SETUID, SETGID, KILL] # for its routes, to give root up, and to end who has
  sysctls: &no-forwarding
    net.ipv4.ip_forward: "0"
  cpus: ${CONTROL_PLANE_CPUS:-1.0}
  mem_limit: ${CONTROL_PLANE_MEMORY:-256m}
  healthcheck:
    <<: *health
    test: [CMD, healthy, "http://127.0.0.1:8080/health"]
  depends_on:
    gateway: {condition: service_healthy}

x-control-plane-environment: &control-plane-environment
  <<: *store
  SITES: *sites
  CLUSTER_ID: ${CLUSTER_ID:-sim}
  CP_COMMAND: ${CP_COMMAND:-python -m crosswind.system.orchestrator.control_plane}
  LISTEN_ADDR: 0.0.0.0:50051
  HTTP_ADDR: 0.0.0.0:8080
  PUBLIC_URLS: "cp-aws-1=http://127.0.0.1:${CP_AWS_PORT:-8081},cp-gcp-1=http://127.0.0.1:${CP_GCP_PORT:-8082},\
    cp-azure-1=http://127.0.0.1:${CP_AZURE_PORT:-8083}"
  PUBLIC_STORE_URL: http://127.0.0.1:${MINIO_PORT:-9000}
  DATA_DIR: /data
  TLS_DIR: &tls /tls
  RAFT_HEARTBEAT_MS: ${RAFT_HEARTBEAT_MS:-150}
  RAFT_ELECTION_TIMEOUT_MS: ${RAFT_ELECTION_TIMEOUT_MS:-300-600}
  RAFT_MAX_BATCH: ${RAFT_MAX_BATCH:-64}
  RAFT_SNAPSHOT_ENTRIES: ${RAFT_SNAPSHOT_ENTRIES:-50000}
  EVENT_LOG: ${EVENT_LOG:-recent}
  RAFT_SEED: ${RAFT_SEED:-}
  JOB_PLACEMENT: ${JOB_PLACEMENT:-any}
  WORKER_OFFLINE_AFTER_S: ${WORKER_OFFLINE_AFTER_S:-15}
  LOG_LEVEL: ${LOG_LEVEL:-INFO}

x-worker: &worker
  <<: *container
  image: crosswind/worker
  volumes: [*worker-certificate]
  cpus: ${WORKER_CPUS:-1.0}
  mem_limit: ${WORKER_MEMORY:-256m}
  healthcheck:
    <<: *health
    test: [CMD, healthy, "http://127.0.0.1:8080/health"]

x-worker-environment: &worker-environment
  <<: *store
  CLUSTER_ID: ${CLUSTER_ID:-sim}
  LISTEN_ADDR: 0.0.0.0:50052
  HTTP_ADDR: 0.0.0.0:8080
  ORCHESTRATOR_ADDR: cp-aws-1=cp-aws-1:50051,cp-gcp-1=cp-gcp-1:50051,cp-azure-1=cp-azure-1:50051
  TLS_DIR: *tls
  HEARTBEAT_INTERVAL_S: ${HEARTBEAT_INTERVAL_S:-5}
  WORKER_SEED: ${WORKER_SEED:-}
  LOG_LEVEL: ${LOG_LEVEL:-INFO}

services:
  gateway:
    <<: *container
    image: crosswind/gateway
    build: {<<: *build, target: gateway}
    container_name: ${NAME_PREFIX:-}gateway
    hostname: gateway
    cap_add: [NET_ADMIN, NET_RAW, SYS_NICE] # routes and devices, gratuitous ARP, real-time scheduling
    devices: [/dev/net/tun]
    sysctls:
      net.ipv4.ip_forward: "1"
      net.ipv4.conf.all.rp_filter: "0"
      net.ipv4.conf.default.rp_filter: "0"
      net.ipv4.conf.all.send_redirects: "0"
      net.ipv4.conf.default.send_redirects: "0"
    cpus: ${GATEWAY_CPUS:-1.0}
    mem_limit: ${GATEWAY_MEMORY:-256m}
    environment:
      <<: *store
      SUBNET: ${SUBNET:-0}
      SITES: *sites
      CROSS_CLOUD_LATENCY_MS: ${CROSS_CLOUD_LATENCY_MS:-50}
      AZURE_LATENCY_MS: ${AZURE_LATENCY_MS:-}
      GCP_AZURE_LATENCY_MS: ${GCP_AZURE_LATENCY_MS:-}
      JITTER_MS: ${JITTER_MS:-0}
      GATEWAY_SEED: ${GATEWAY_SEED:-}
      GATEWAY_BACKEND: ${GATEWAY_BACKEND:-auto}
      PORTS: "9000=minio:9000,9001=minio:9001,\
        8081=cp-aws-1:8080,8082=cp-gcp-1:8080,8083=cp-azure-1:8080,\
        8051=cp-aws-1:50051,8052=cp-gcp-1:50051,8053=cp-azure-1:50051"
    ports: # on this machine alone
      - 127.0.0.1:${MINIO_PORT:-9000}:9000
      - 127.0.0.1:${MINIO_CONSOLE_PORT:-9001}:9001
      - 127.0.0.1:${CP_AWS_PORT:-8081}:8081
      - 127.0.0.1:${CP_GCP_PORT:-8082}:8082
      - 127.0.0.1:${CP_AZURE_PORT:-8083}:8083
      - 127.0.0.1:${CP_AWS_GRPC_PORT:-8051}:8051
      - 127.0.0.1:${CP_GCP_GRPC_PORT:-8052}:8052
      - 127.0.0.1:${CP_AZURE_GRPC_PORT:-8053}:8053
    networks:
      edge: {ipv4_address: "10.40.${SUBNET:-0}.2"}
      net-aws: {ipv4_address: "10.10.${SUBNET:-0}.2"}
      net-gcp: {ipv4_address: "10.20.${SUBNET:-0}.2"}
      net-azure: {ipv4_address: "10.30.${SUBNET:-0}.2"}
    healthcheck:
      <<: *health
      test: [CMD, healthy, python, -m, compose.gateway.control, status]

  minio:
    <<: *container
    image: crosswind/minio
    build: {<<: *build, target: minio}
    container_name: ${NAME_PREFIX:-}minio
    hostname: minio
    command: [server, /data, --console-address, ":9001"]
    cpus: ${MINIO_CPUS:-1.0}
    mem_limit: ${MINIO_MEMORY:-1g}
    environment:
      <<: *store
      MINIO_ROOT_USER: ${MINIO_ROOT_USER:-crosswind}
      MINIO_ROOT_PASSWORD: ${MINIO_ROOT_PASSWORD:-crosswind-secret}
      MINIO_UPDATE: "off"
      MINIO_CALLHOME_ENABLE: "off"
    volumes: ["minio:/data"]
    networks:
      net-aws: {ipv4_address: "10.10.${SUBNET:-0}.31"}
    healthcheck:
      <<: *health
      test:
        - CMD-SHELL
        - >
          if command -v store-ready >/dev/null; then healthy store-ready;
          else curl -fsS -m 2 http://127.0.0.1:9000/minio/health/cluster; fi
    depends_on:
      gateway: {condition: service_healthy}

  cp-aws-1:
    <<: *control-plane
    build: {<<: *build, target: control-plane}
    container_name: ${NAME_PREFIX:-}cp-aws-1
    hostname: cp-aws-1
    environment:
      <<: *control-plane-environment
      NODE_ID: cp-aws-1
      CLOUD: aws
      PEERS: cp-gcp-1=cp-gcp-1:50051,cp-azure-1=cp-azure-1:50051
    volumes: ["cp-aws-1:/data", *control-plane-certificate, *worker-certificate, *client-certificate]
    networks:
      net-aws: {ipv4_address: "10.10.${SUBNET:-0}.11"}
      net-gcp: {ipv4_address: "10.20.${SUBNET:-0}.111"}
      net-azure: {ipv4_address: "10.30.${SUBNET:-0}.111"}

  cp-gcp-1:
    <<: *control-plane
    container_name: ${NAME_PREFIX:-}cp-gcp-1
    hostname: cp-gcp-1
    environment:
      <<: *control-plane-environment
      NODE_ID: cp-gcp-1
      CLOUD: gcp
      PEERS: cp-aws-1=cp-aws-1:50051,cp-azure-1=cp-azure-1:50051
    volumes: ["cp-gcp-1:/data", *control-plane-certificate, *worker-certificate, *client-certificate]
    networks:
      net-aws: {ipv4_address: "10.10.${SUBNET:-0}.112"}
      net-gcp: {ipv4_address: "10.20.${SUBNET:-0}.11"}
      net-azure: {ipv4_address: "10.30.${SUBNET:-0}.112"}

  cp-azure-1:
    <<: *control-plane
    container_name: ${NAME_PREFIX:-}cp-azure-1
    hostname: cp-azure-1
    environment:
      <<: *control-plane-environment
      NODE_ID: cp-azure-1
      CLOUD: azure
      PEERS: cp-aws-1=cp-aws-1:50051,cp-gcp-1=cp-gcp-1:50051
    volumes: ["cp-azure-1:/data", *control-plane-certificate, *worker-certificate, *client-certificate]
    networks:
      net-aws: {ipv4_address: "10.10.${SUBNET:-0}.113"}
      net-gcp: {ipv4_address: "10.20.${SUBNET:-0}.113"}
      net-azure: {ipv4_address: "10.30.${SUBNET:-0}.11"}

  worker-aws-1:
    <<: *worker
    build: {<<: *build, target: worker}
    container_name: ${NAME_PREFIX:-}worker-aws-1
    hostname: worker-aws-1
    environment:
      <<: *worker-environment
      WORKER_ID: worker-aws-1
      CLOUD: aws
      ADVERTISE_ADDR: worker-aws-1:50052
    networks:
      net-aws: {ipv4_address: "10.10.${SUBNET:-0}.21"}
    depends_on:
      cp-aws-1: {condition: service_healthy}

  worker-aws-2:
    <<: *worker
    container_name: ${NAME_PREFIX:-}worker-aws-2
    hostname: worker-aws-2
    environment:
      <<: *worker-environment
      WORKER_ID: worker-aws-2
      CLOUD: aws
      ADVERTISE_ADDR: worker-aws-2:50052
    networks:
      net-aws: {ipv4_address: "10.10.${SUBNET:-0}.22"}
    depends_on:
      cp-aws-1: {condition: service_healthy}

  worker-gcp-1:
    <<: *worker
    container_name: ${NAME_PREFIX:-}worker-gcp-1
    hostname: worker-gcp-1
    environment:
      <<: *worker-environment
      WORKER_ID: worker-gcp-1
      CLOUD: gcp
      ADVERTISE_ADDR: worker-gcp-1:50052
    networks:
      net-gcp: {ipv4_address: "10.20.${SUBNET:-0}.21"}
    depends_on:
      cp-gcp-1: {condition: service_healthy}

  worker-azure-1:
    <<: *worker
    container_name: ${NAME_PREFIX:-}worker-azure-1
    hostname: worker-azure-1
    environment:
      <<: *worker-environment
      WORKER_ID: worker-azure-1
      CLOUD: azure
      ADVERTISE_ADDR: worker-azure-1:50052
    networks:
      net-azure: {ipv4_address: "10.30.${SUBNET:-0}.21"}
    depends_on:
      cp-azure-1: {condition: service_healthy}

  clients: # the harness' own: where its clients stand, one leg in each cloud
    <<: *container
    profiles: [harness]
    image: crosswind/clients
    build: {<<: *build, target: clients}
    container_name: ${NAME_PREFIX:-}clients
    hostname: clients
    cap_add: [NET_ADMIN, SETUID, SETGID, KILL]
    sysctls:
      <<: *no-forwarding
      net.ipv4.conf.all.rp_filter: "0"
      net.ipv4.conf.default.rp_filter: "0"
    volumes: [*client-certificate]
    cpus: ${CLIENTS_CPUS:-1.0}
    mem_limit: ${CLIENTS_MEMORY:-512m}
    environment:
      <<: *store
      TLS_DIR: *tls
      SITES: *sites
    networks:
      net-aws: {ipv4_address: "10.10.${SUBNET:-0}.41"}
      net-gcp: {ipv4_address: "10.20.${SUBNET:-0}.41"}
      net-azure: {ipv4_address: "10.30.${SUBNET:-0}.41"}
    healthcheck:
      <<: *health
      test: [CMD, healthy, test, -e, /run/ready]
    depends_on:
      gateway: {condition: service_healthy}

networks:
  edge:
    # The engine publishes a container's ports through the network whose name sorts first.
    name: ${NAME_PREFIX:-}gateway-edge
    labels: &labels {crosswind.owner: *owner}
    ipam: {config: [{subnet: "10.40.${SUBNET:-0}.0/24"}]}
  net-aws: &cloud
    name: ${NAME_PREFIX:-}net-aws
    labels: *labels
    driver_opts: {com.docker.network.bridge.inhibit_ipv4: "true", com.docker.network.bridge.enable_ip_masquerade: "false"}
    ipam: {config: [{subnet: "10.10.${SUBNET:-0}.0/24"}]}
  net-gcp:
    <<: *cloud
    name: ${NAME_PREFIX:-}net-gcp
    ipam: {config: [{subnet: "10.20.${SUBNET:-0}.0/24"}]}
  net-azure:
    <<: *cloud
    name: ${NAME_PREFIX:-}net-azure
    ipam: {config: [{subnet: "10.30.${SUBNET:-0}.0/24"}]}

volumes:
  cp-aws-1: &volume {labels: *labels}
  cp-gcp-1: *volume
  cp-azure-1: *volume
  minio: *volume
  certificates-control-plane: *volume
  certificates-worker: *volume
  certificates-client: *volume
