# One node for each cloud, on all three networks. clouds.py sets the distance between them.
# With `passthrough`, gRPC looks a name up at each attempt to connect, and not only every 30 s.
x-node: &node
  image: minikv
  pull_policy: never
  networks: [net-aws, net-gcp, net-azure]

services:
  kv-aws:
    <<: *node
    build: .
    command: [kv-aws, ":8000", ":8001", "passthrough:///kv-gcp:8001", "passthrough:///kv-azure:8001"]
    volumes: ["kv-aws:/data"]
  kv-gcp:
    <<: *node
    command: [kv-gcp, ":8000", ":8001", "passthrough:///kv-aws:8001", "passthrough:///kv-azure:8001"]
    volumes: ["kv-gcp:/data"]
  kv-azure:
    <<: *node
    command: [kv-azure, ":8000", ":8001", "passthrough:///kv-aws:8001", "passthrough:///kv-gcp:8001"]
    volumes: ["kv-azure:/data"]

networks: {net-aws: {}, net-gcp: {}, net-azure: {}}
volumes: {kv-aws: {}, kv-gcp: {}, kv-azure: {}}
