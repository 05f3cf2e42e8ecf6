# More for teller.yml: passwords also on loopback, MySQL, Redis, more networks, and workers with a port for metrics.
services:
  db:
    command: [postgres, -c, hba_file=/etc/hba.conf]
    volumes: ["./hba.conf:/etc/hba.conf:ro"]
  maria:
    image: ${MARIADB_IMAGE}
    environment:
      {MARIADB_ROOT_PASSWORD: word-of-root, MARIADB_DATABASE: bank, MARIADB_USER: bank, MARIADB_PASSWORD: word-of-maria}
  client:
    image: ${REDIS_IMAGE}
    container_name: cache
    command: redis-server --requirepass word-of-redis
    networks: [queue]
  tables:
    environment: {STORES: postgres mysql}
  api:
    networks: [default, queue, six]
    volumes: ["sockets:/shared"]
    sysctls: {net.core.somaxconn: 99}
  worker:
    image: ${PYTHON_IMAGE}
    command: python3 /teller.py worker
    volumes: ["./teller.py:/teller.py:ro", "sockets:/shared"]
    networks: {queue: {}, six: {aliases: [metrics]}}
    init: true
    deploy: {replicas: 2}
networks:
  queue: {internal: true}
  six: {internal: true, enable_ipv6: true, ipam: {config: [{subnet: "fd5c:c0de:51::/64"}]}}
volumes:
  sockets: {driver_opts: {type: tmpfs, device: tmpfs, o: mode=1777}}
