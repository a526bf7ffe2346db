# This machine is the client, and runs the container.
unset PIER_DATA_DIR
hostname client
machine a registry.lan
machine b
machine c
machine office office.lan
for name in a b c office; do on $name package; done
on a pier init --hostnames registry.lan --zone rack-a --replicas 2 --nodes 1 --password-stdin <<<"$PASSWORD"
for name in b c; do on a pier cluster invite | on $name pier init --invite - --zone rack-$name; done
on a healthy
on a pier cluster ca | trust
log_in admin
push team/app:1
engine
pier_image
at a
#> before sudo pier init --invite
fill pier1-… "$(on a pier cluster invite)"
at office
#> before sudo pier setup
at
keys yes
#> before docker login
keys admin "$PASSWORD"
#> before sudo pier cluster status
on a healthy
at a
#> before docker run --rm
fill pier1-… "$(on a pier cluster invite)"
at
#> after docker run -d
await prints 'client +never votes +alive' on a pier cluster status
