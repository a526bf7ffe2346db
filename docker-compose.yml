# Pier as three containers on one machine: registries on 127.0.0.1:5001, :5002 and :5003, one cluster behind them.
#
#   docker compose up -d --wait
#   docker push 127.0.0.1:5001/team/app:1 && docker pull 127.0.0.1:5003/team/app:1
#   docker compose exec node1 pier cluster status
#
# With an image named pier present (make image) nothing is built. The first node to start writes the cluster's secret to a
# volume that the three share, so every deployment has its own; `pier cluster secret rotate` replaces it there. Data stays in named volumes until `down --volumes`.
x-node: &node
  image: pier
  build:
    context: .
    dockerfile: deploy/Dockerfile
  restart: unless-stopped
  logging: {driver: local} # which Docker keeps short
  read_only: true
  stop_grace_period: 330s # shutdown-delay, shutdown-timeout and 25 seconds more
  healthcheck:
    test: ["CMD", "/pier", "health"]
    interval: 5s
    timeout: 5s
    start_period: 20s
    retries: 6

x-environment: &environment
  PIER_JOIN: node1:7000,node2:7000,node3:7000
  PIER_OPEN: "true" # lets everyone push, which suits the ports below, because only this machine reaches them
  PIER_BOOTSTRAP_EXPECT: "3"
  PIER_CLUSTER_SECRET_FILE: /secret/cluster.secret

services:
  node1:
    <<: *node
    hostname: node1
    environment:
      <<: *environment
      PIER_NAME: node1
      PIER_CLUSTER_ADVERTISE: node1:7000
    ports: ["127.0.0.1:5001:5000"]
    volumes: ["node1:/data", "secret:/secret"]
  node2:
    <<: *node
    hostname: node2
    depends_on: [node1] # so that the image is built once; the nodes don't mind the order
    environment:
      <<: *environment
      PIER_NAME: node2
      PIER_CLUSTER_ADVERTISE: node2:7000
    ports: ["127.0.0.1:5002:5000"]
    volumes: ["node2:/data", "secret:/secret"]
  node3:
    <<: *node
    hostname: node3
    depends_on: [node1] # so that the image is built once; the nodes don't mind the order
    environment:
      <<: *environment
      PIER_NAME: node3
      PIER_CLUSTER_ADVERTISE: node3:7000
    ports: ["127.0.0.1:5003:5000"]
    volumes: ["node3:/data", "secret:/secret"]
  # `docker compose --profile scan up -d` adds a vulnerability scanner, once the image pier exists. See docs/guides/scanning.md.
  scan:
    profiles: [scan]
    build: {context: deploy/compose, dockerfile: Dockerfile.scan}
    command: [scan, run, "**", --with, grype, --every, 24h, --follow]
    depends_on: [node1]
    restart: unless-stopped
    logging: {driver: local}
    read_only: true
    init: true
    network_mode: host # because a token is sent without TLS only to a loopback address
    environment:
      PIER_SERVER: http://127.0.0.1:5001
      PIER_TOKEN: ${SCAN_TOKEN:-}
    volumes: ["scan:/data"]

volumes:
  node1:
  node2:
  node3:
  secret:
  scan:
