# This machine is the client.
unset PIER_DATA_DIR
hostname client
machine a registry.lan
machine shop shop.lan
for name in a shop; do on $name package; done
on a pier init --hostnames registry.lan --nodes 1 --password-stdin <<<"$PASSWORD"
on a healthy
on a pier cluster ca | trust
log_in admin
push prod/app:1
at a
#> before sudo pier init --hostnames
at shop
keys "$PASSWORD" "$PASSWORD"
#> after sudo pier robot add checkout
on shop pier cluster ca | trust
REGISTRY=shop.lan:5000 log_in admin
crane pull shop.lan:5000/prod/app:1 /run/pulled.tar
