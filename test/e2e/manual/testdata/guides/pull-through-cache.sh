other_registry registry-1.docker.io
hub() { "$@" --data-dir /var/lib/registry-1.docker.io; }
hub user acme
hub pier access grant anonymous pull 'library/**'
echo "$PASSWORD" >hub.txt
REGISTRY=registry-1.docker.io log_in acme
REGISTRY=registry-1.docker.io push library/alpine:3 library/busybox:1.{36,37}
cluster
user root
engine
#> before docker pull
pier upstream set docker.io --timeout 30s # for a busy machine
#> before sudo pier setup
pier upstream add quay.io --offline
mkdir /etc/containerd
keys yes
#> before pier upstream ls docker.io
REGISTRY=registry-1.docker.io push library/alpine:3
moved() { crane digest registry.lan:5000/docker.io/library/alpine:3 && prints WAITING pier upstream ls docker.io; }
await moved
await prints 'state +last sync' pier upstream ls docker.io
