# This machine is the client.
unset PIER_DATA_DIR
export TZ=UTC
hostname client
. "$SOURCE/test/e2e/manual/testdata/systemd.sh"
dpkg-deb --fsys-tarfile "$BUILT/pier_1.0.0-rc.1_amd64.deb" | tar -x -C /run/bin --strip-components 3 ./usr/bin/pier
for name in a b c; do debian_machine $name; done
echo "10.99.0.100 registry.lan" >>/etc/hosts
other_registry registry-1.docker.io
engine
image debian:12 | docker load
docker push debian:12
docker rmi debian:12
printed() { on a grep -oP -- "$1 \K[\w-]+" /run/init.txt | sed -n "${2:-1}p"; }
redundant() { await prints ': healthy.*1 of 3 nodes can fail' on "$1" pier cluster status; }
reachable() { await curl -kfsS -m 2 "https://registry.lan:5000/readyz?for=push"; }
# The machine c keeps its data on another disk, and is hardened.
on c mkdir -p /srv/disk/pier
on c ln -s /srv/disk/pier /var/lib/pier
on c sh -c 'echo "Defaults umask=0077" >/etc/sudoers.d/umask'
at a
#> before sudo pier init --hostnames
fill '--virtual-ip 10.99.0.100' '--virtual-ip 10.99.0.100 | tee /run/init.txt'
keys "$PASSWORD" "$PASSWORD"
#> before sudo apt install
at b
fill pier1-… "$(printed --invite 1)"
#> before sudo apt install
at c
fill pier1-… "$(printed --invite 2)"
#> before sudo pier cluster status
redundant c
for name in a b c; do test -z "$(on $name find /var/lib/pier/ ! -user pier)"; done
#> before sudo pier setup
at
reachable
fill 3f0c… "$(printed --fingerprint)"
#> before docker login
keys "$PASSWORD"
#> before sudo systemctl stop
at a
#> before docker rmi
at
reachable
#> before sudo pier cluster status
at b
#> fails sudo pier cluster status
at a
#> before sudo pier image ls
redundant a
