# Distribution stands in for Harbor. Like Harbor, it can't list untagged images.
machine harbor.lan argocd.lan
certificate harbor.lan
cat >config.yml <<END
version: 0.1
http: {addr: ":443", tls: {certificate: /run/harbor.lan.crt, key: /run/harbor.lan.key}}
storage: {filesystem: {rootdirectory: /var/lib/registry}}
END
start harbor ip netns exec harbor.lan env OTEL_TRACES_EXPORTER=none registry serve config.yml
await curl -fsS https://harbor.lan/v2/
REGISTRY=harbor.lan push payments/{api,web}:{v1,pr-1}
echo "$PASSWORD" >harbor.txt

other_registry registry-1.docker.io
REGISTRY=registry-1.docker.io push library/alpine:3

node
user root
user alice --group payments-leads --group payments --group qa
#> after pier access explain
REGISTRY=harbor.lan push payments/api:v2
#> after pier access grant authenticated
log_in alice
await crane pull registry.lan:5000/dockerhub/library/alpine:3 alpine.tar
