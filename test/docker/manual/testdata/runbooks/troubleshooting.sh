cluster
push team/app:{1,2}
stop a b c
#> before pier cluster rejoin
mv /var/lib/pier /var/lib/a # go on as the machine b
mv /var/lib/b /var/lib/pier
#> before docker stop
engine
pier_image
docker run -d --name pier -v pier:/data pier
await docker exec pier pier health --push
#> before docker run
keys y
#> before docker compose stop
mkdir -p .docker/cli-plugins
ln -s /run/bin/compose-v5 .docker/cli-plugins/docker-compose
cp "$SOURCE/docker-compose.yml" .
docker compose up -d
await docker compose exec -T node1 pier health --push
#> before docker compose run
fill 'compose run' 'compose run -T=false' # as if the output were a terminal
keys y
