# This machine is the client.
unset PIER_DATA_DIR
export TZ=UTC
hostname client
for name in a b c; do
  machine $name
  sed -i "/ $name$/d" /etc/hosts
  echo "127.0.1.1 $name" >>/etc/hosts # as on Debian
done
echo "10.99.0.100 registry.lan" >>/etc/hosts
other_registry registry-1.docker.io
REGISTRY=registry-1.docker.io push library/debian:12
engine
instead_of_apt() { package; }
printed() { grep -oP -- "$1 \K[\w-]+" /run/init.txt | sed -n "${2:-1}p"; }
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
await prints ': healthy.*1 of 3 nodes can fail' on c pier cluster status
test -z "$(find /var/lib/{a,b,c} ! -user pier)"
#> before sudo pier setup
at
await curl -kfsS -m 2 "https://registry.lan:5000/readyz?for=push"
fill 3f0c… "$(printed --fingerprint)"
#> before docker login
keys "$PASSWORD"
#> before sudo systemctl stop
at a
#> before docker rmi
at
await curl -kfsS -m 2 "https://registry.lan:5000/readyz?for=push"
#> before sudo pier cluster status
at b
#> fails sudo pier cluster status
at a
#> before sudo pier image ls
on a healthy
#> after sudo cat
# The first machine loses its disk. It must not create a second registry, and an invite brings it back.
on a systemctl stop pier
find /var/lib/a -mindepth 1 -delete
if on a systemctl start pier; then false; fi
prints 'was set up before' on a pier init --hostnames registry.lan
prints 'now has 3 nodes' on a pier init --invite "$(on b pier cluster invite)"
await prints ': healthy.*1 of 3 nodes can fail' on a pier cluster status
# Root has a saved login on a node, and loses it with the password. The error must name the way back in.
on b pier cluster ca >/run/ca.crt
on b pier auth login registry.lan:5000 -u admin --ca /run/ca.crt --password-stdin <<<"$PASSWORD"
on b pier user password admin --password-stdin --yes --data-dir /var/lib/pier <<<forgotten-password
prints 'add --data-dir /var/lib/pier' on b pier user ls
