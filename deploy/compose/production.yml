# Adds a proxy with TLS, a nightly backup and Prometheus to docker-compose.yml. Put your host name into the Caddyfile, and run
# this in the directory of docker-compose.yml:
#
#   echo COMPOSE_FILE=docker-compose.yml:deploy/compose/production.yml >>.env
#   sudo install -d -o 65532 -g 65532 -m 700 /mnt/backup/pier   # on another disk than Docker's volumes
#   echo BACKUP_DIR=/mnt/backup/pier >>.env
#   docker compose build node1   # unless the image pier exists; the backup's image is made from it
#   docker compose up -d
#   docker compose exec node1 pier user add admin
#
# The registry is closed until it has that user. For backups in S3, see docs/guides/backup.md.
x-node: &node
  environment:
    PIER_OPEN: "false"
    PIER_TRUSTED_PROXIES: 172.29.7.200/32 # the proxy
    PIER_METRICS_LISTEN: 0.0.0.0:9500

services:
  node1: *node
  node2: *node
  node3: *node
  proxy:
    image: caddy:2
    restart: unless-stopped
    ports: ["80:80", "443:443"]
    networks: {default: {ipv4_address: 172.29.7.200}}
    volumes: ["./deploy/compose/Caddyfile:/etc/caddy/Caddyfile:ro", "proxy:/data"]
  backup:
    build: {context: deploy/compose, dockerfile: Dockerfile.backup}
    pull_policy: build # so that each `up` copies the nodes' current binary
    depends_on: [node1]
    restart: unless-stopped
    init: true
    environment:
      BACKUP_ARGS: /backup --keep 7d,4w,12m # of `pier backup create`
    volumes:
      - node1:/data
      - ${BACKUP_DIR:?set it in .env to a directory on another disk that belongs to the user 65532}:/backup
  prometheus:
    image: prom/prometheus
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./deploy/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/monitoring/alerts.yaml:/etc/monitoring/alerts.yaml:ro
      - prometheus:/prometheus

networks:
  default:
    ipam: {config: [{subnet: 172.29.7.0/24}]}

volumes:
  proxy:
  prometheus:
