node
engine
mkdir /etc/registry
htpasswd >/etc/registry/htpasswd
#> before pier user add admin
keys "$PASSWORD" "$PASSWORD"
#> before pier user add alice
keys "$PASSWORD" "$PASSWORD"
#> before pier auth login
unset PIER_DATA_DIR
keys "$PASSWORD"
#> after pier auth token rm
export PIER_DATA_DIR=/var/lib/pier
