service_cluster
log_in admin
push team/app:1
instead_of_apt() { package; }
THREE_VOTERS=': healthy.*1 of 3 nodes can fail'
await prints "$THREE_VOTERS" pier cluster status
kill -KILL "$(cat /run/unit-c.pid)"
await prints ': degraded.*too few replicas.*c does not answer' pier cluster status
find /var/lib/c /etc/pier-c -mindepth 1 -delete
#> fails pier cluster status
#> before apt install
push team/app:2
at c
#> before pier cluster invite
at
#> before pier init
fill pier1-… "$(pier cluster invite)"
at c
#> before pier cluster status
at
await prints "$THREE_VOTERS" pier cluster status
await pier doctor
#> before docker compose rm
for name in a b c; do on $name systemctl stop pier; done
engine
pier_image
mkdir -p .docker/cli-plugins pier
ln -s /run/bin/compose-v5 .docker/cli-plugins/docker-compose
cd pier
cp "$SOURCE/docker-compose.yml" .
docker compose up -d
await prints "$THREE_VOTERS" docker compose exec -T node1 pier cluster status
#> after docker compose up
await prints "$THREE_VOTERS" docker compose exec -T node3 pier cluster status
