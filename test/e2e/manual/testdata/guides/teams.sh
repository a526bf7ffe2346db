# As after the production tutorial, the registry has one administrator and no images, and nothing trusts its CA yet.
here a registry.lan
mkdir /etc/pier
echo "data-dir: $PIER_DATA_DIR" >/etc/pier/pier.yaml
start a pier serve --name a --listen 0.0.0.0:5000 --tls auto --hostnames registry.lan
ready
user admin
engine
unset PIER_DATA_DIR

# With a separate home directory, the administrator's commands don't use Alice's saved credentials.
sudo() { HOME=/run/administrator "$@"; }
#> before sudo pier user add alice
keys "$PASSWORD" "$PASSWORD"
#> before sudo pier user add bob
keys "$PASSWORD" "$PASSWORD"
#> before sudo pier setup
keys yes
#> before pier auth login
keys "$PASSWORD"
#> fails pier access explain alice push web/shop
