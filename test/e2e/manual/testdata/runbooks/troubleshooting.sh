node
user admin
chmod 707 /var/lib/pier
#> fails pier doctor
#> before docker stop
engine
pier_image
docker run -d --name pier -v pier:/data pier
await docker exec pier pier health --push
#> after docker start
await docker exec pier pier health --push
# The page says that the same method works for a recovery.
docker stop pier
docker run --rm -v pier:/data pier cluster recover --yes
#> before docker compose stop
mkdir -p .docker/cli-plugins
ln -s /run/bin/compose-v5 .docker/cli-plugins/docker-compose
cp "$SOURCE/docker-compose.yml" .
docker compose up -d
await docker compose exec -T node1 pier health --push
#> after docker compose start
await docker compose exec -T node1 pier health --push
