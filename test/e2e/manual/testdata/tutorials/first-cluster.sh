engine
# The sandbox has no internet access, so TestComposeClusterSurvivesFailures covers the build from source.
pier_image
mkdir -p .docker/cli-plugins pier
ln -s /run/bin/compose-v5 .docker/cli-plugins/docker-compose
cd pier
cp "$SOURCE"/{docker-compose.yml,LICENSE,README.md} .
status() { docker compose exec -T node2 pier cluster status; }
web_page() { curl -fsS -H 'Accept: text/html' "http://127.0.0.1:5002$1"; }
#> after docker compose up
await status
#> after docker compose kill
await prints 'degraded.*too few replicas.*node1 does not answer' status
#> fails docker compose exec node2 pier cluster status
#> before docker compose up
await prints 'The cluster needs attention' web_page /
await prints '/hello:2.*/hello:1' web_page /hello
await prints 'unreachable' web_page /-/cluster
#> after docker compose up
await status
#> fails docker pull 127.0.0.1:5001/hello:1
