other_registry ghcr.io
node
user root
engine
docker login registry.lan:5000 -u root --password-stdin <<<"$PASSWORD"
image registry.lan:5000/prod/api:candidate-57 | docker load
token=$(pier robot add scanner --grant 'scan:**')
start scanner env PIER_SERVER=https://registry.lan:5000 PIER_TOKEN="$token" \
  pier scan run '**' --follow --every 24h --exec "cd $SOURCE/test/e2e/scanners/testdata && bin/replay grype-clean.json"
#> after pier policy set
docker tag registry.lan:5000/prod/api:{candidate-57,v1.4}
prints 'recent, complete scan' docker push registry.lan:5000/prod/api:v1.4
#> before crane copy
pier image tag prod/api:v1.4 v1
push staging/api:build-58
#> before pier policy set 'ghcr.io
REGISTRY=ghcr.io push acme/db:16
pier upstream add ghcr.io
#> fails docker pull
await prints 'ghcr.io/acme/db@' cat /run/log/scanner.log
