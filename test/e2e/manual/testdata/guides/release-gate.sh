node
user root
engine
docker login registry.lan:5000 -u root --password-stdin <<<"$PASSWORD"
image registry.lan:5000/prod/api:candidate-57 | docker load
token=$(pier robot add scanner --grant 'scan:**')
start scanner env PIER_SERVER=https://registry.lan:5000 PIER_TOKEN="$token" \
  pier scan '**' --follow --every 24h --exec "cat $SOURCE/test/e2e/scanners/testdata/grype-clean.json"
#> after pier policy set
docker tag registry.lan:5000/prod/api:{candidate-57,v1.4}
prints 'recent, complete scan' docker push registry.lan:5000/prod/api:v1.4
