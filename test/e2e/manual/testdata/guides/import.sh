machine old.lan
certificate old.lan
distribution() { # NAME HTTP-SETTINGS
  echo "{version: 0.1, storage: {filesystem: {rootdirectory: /var/lib/registry}}, http: $2}" >"$1.yml"
  start "$1" ip netns exec old.lan env OTEL_TRACES_EXPORTER=none registry serve "$1.yml"
}
distribution old '{addr: ":5000"}'
distribution old-tls '{addr: ":443", tls: {certificate: /run/old.lan.crt, key: /run/old.lan.key}}'
await curl -fsS http://old.lan:5000/v2/
await curl -fsS https://old.lan/v2/
REGISTRY=old.lan push team/app:1.{8,9,10,11,12} team/web:1
echo "$PASSWORD" >old.txt
node
#> before pier import images.tar.gz
image team/db:1 | gzip >images.tar.gz
image app:2 >app.tar
skopeo copy docker-archive:app.tar oci:layout:2
engine
image alpine:3 | docker load
#> before pier robot add
user admin
openssl rand -hex 32 >quay-token.txt
#> before pier upstream add
REGISTRY=old.lan push team/old:1
layer=$(crane manifest old.lan/team/old:1 | jq -r '.layers[0].digest')
rm -r /var/lib/registry/docker/registry/v2/blobs/sha256/*/"${layer#sha256:}"
stop a # A gradual migration begins with an empty registry.
export PIER_DATA_DIR=/var/lib/second
node
#> fails pier upstream sync
