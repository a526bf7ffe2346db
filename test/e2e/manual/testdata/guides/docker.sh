# The registry runs on this machine. The machine b has a Docker engine of its own, and reaches the published port.
here a registry.lan
machine b
other_registry registry-1.docker.io
REGISTRY=registry-1.docker.io push library/debian:12
engine
start dockerd-b nsenter --net=/run/netns/b dockerd --storage-driver=vfs --bridge none --iptables=false \
  --data-root /var/lib/docker-b --exec-root /run/docker-b --pidfile /run/docker-b.pid -H unix:///run/docker-b.sock
instead_of_make() { pier_image; }

# The sandbox's /mnt is a tmpfs, which Pier's image refuses as a target.
mkdir /other-disk
mount --bind /other-disk /mnt

use_docker_of_b() {
  export DOCKER_HOST=unix:///run/docker-b.sock
  await docker info
}

start_registry() {
  eval "$(sed -n '/^docker run -d --name pier/,/ pier$/p' "$PAGE")"
  await docker exec pier pier health --push
}

# upload_from_b FLAG… prints the status with which the registry answers the start of an upload.
upload_from_b() {
  ip netns exec b curl -sk -o /dev/null -w '%{http_code}' -X POST "$@" https://registry.lan:5000/v2/x/blobs/uploads/
}

is_closed() { await prints '^401$' upload_from_b; }

admits_only_admin() {
  await prints '^202$' upload_from_b -u "admin:$PASSWORD"
  is_closed
}
#> before docker exec -it pier pier user add
is_closed
keys "$PASSWORD" "$PASSWORD"
#> before docker exec pier pier cluster status
admits_only_admin
#> before docker login
use_docker_of_b
keys "$PASSWORD"
#> before sudo install -d
unset DOCKER_HOST
#> before docker rm -f restore
# The volume is lost, and the container is created again on an empty one.
docker rm -f pier
docker volume rm pier
start_registry
is_closed
prints '^$' docker exec pier pier repo ls -q
# The nightly job backs up the empty registry. A backup's time has whole seconds.
sleep 1
eval "$(sed -n 's/^\$ \(docker run .* backup create .*\)/\1/p' "$PAGE")"
#> fails docker run --name restore
# The reader starts again with the flag of the lost registry. The page then continues with the fourth command.
at=$(docker logs restore 2>&1 | grep -oP -- '--at \S+(?= +1 repository)')
eval "$(sed -n '/^docker rm -f restore/,/^docker run/p' "$PAGE") $at"
#> before docker pull registry.lan
start_registry
admits_only_admin
docker exec pier pier cluster ca | openssl x509 -pubkey -noout | cmp - <(openssl x509 -pubkey -noout <ca.crt)
use_docker_of_b
docker rmi debian:12 registry.lan:5000/debian:12
#> after docker pull registry.lan
unset DOCKER_HOST
