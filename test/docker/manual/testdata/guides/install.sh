unset PIER_DATA_DIR
here a registry.lan
for name in b c; do machine $name; done
other_registry registry-1.docker.io
REGISTRY=registry-1.docker.io push library/debian:12
engine
instead_of_make() { pier_image; }
instead_of_ssh() { local m=$1 && shift && "${@/lib\/pier/lib/$m}"; }
instead_of_systemctl() { # runs the unit's command as its user
  [ "$1" = enable ] || return 0
  install -d -o pier -m 700 /var/lib/pier
  setpriv --reuid pier --regid pier --clear-groups $(sed -n 's/^ExecStart=//p' /etc/systemd/system/pier.service) \
    >/run/log/unit.log 2>&1 &
  echo $! >/run/unit.pid
}
#> after docker run
await docker exec pier pier health --push
#> before useradd
docker rm -f pier
sed -i '/^pier:/d' /etc/passwd /etc/shadow /etc/group /etc/gshadow # if the host has the package
ln -s /run/bin "$SOURCE/deploy" .
#> before pier cluster status
healthy
#> before openssl rand
kill "$(cat /run/unit.pid)"
await test ! -e "/proc/$(cat /run/unit.pid)"
rm -r /var/lib/pier
install -d -o pier -m 700 /var/lib/{pier,b,c} # as the package does
#> after for m in b c
fenced yaml 2 >/etc/pier/pier.yaml
serve=(setpriv --reuid pier --regid pier --clear-groups pier serve --config /etc/pier/pier.yaml)
start a "${serve[@]}"
for m in b c; do start $m ip netns exec $m "${serve[@]}" --name $m --data-dir /var/lib/$m --cluster-advertise $m:7000; done
healthy
#> before pier user add root
keys "$PASSWORD" "$PASSWORD"
#> before pier user add alice
keys "$PASSWORD" "$PASSWORD"
#> before sudo pier ca install
keys yes
#> before docker login
keys alice "$PASSWORD"
