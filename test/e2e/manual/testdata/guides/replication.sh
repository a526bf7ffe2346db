machine cloud.example.org
certificate cloud.example.org
cat >config.yml <<END
version: 0.1
http: {addr: ":443", tls: {certificate: /run/cloud.example.org.crt, key: /run/cloud.example.org.key}}
storage: {filesystem: {rootdirectory: /var/lib/registry}}
END
start cloud ip netns exec cloud.example.org env OTEL_TRACES_EXPORTER=none registry serve config.yml
await curl -fsS https://cloud.example.org/v2/

other_registry hq.lan
node
export PIER_DATA_DIR=/var/lib/hq.lan
user root

# as_root COMMAND… runs a client with the source's administrator, whose credentials the page's commands must not get.
as_root() { DOCKER_CONFIG=/run/root-login REGISTRY=hq.lan "$@"; }
attach() { as_root oras attach --artifact-type application/x.note "hq.lan/$1" config.yml; }
has_attachment() { prints application/x.note oras discover "$1"; }

as_root log_in root
as_root push team/{app,web}:{1,2}
attach team/app:1
fenced sh >replicate.sh
#> before pier upstream add
export PIER_DATA_DIR=/var/lib/pier
#> before pier upstream rm
pier image rm --yes team/web:2 --data-dir /var/lib/hq.lan
pier upstream sync hq.lan/team
stop hq.lan
#> after pier upstream rm
crane validate --remote registry.lan:5000/team/web:2 # The deletion wasn't replicated.
has_attachment registry.lan:5000/team/app:1
push team/app:after-failover
start hq.lan ip netns exec hq.lan pier serve --data-dir /var/lib/hq.lan --listen 0.0.0.0:443 \
  --hostnames hq.lan --tls-cert /run/hq.lan.crt --tls-key /run/hq.lan.key
ready /var/lib/hq.lan
unset PIER_DATA_DIR
#> after oras repo tags
has_attachment cloud.example.org/team/app:1
as_root push team/app:3 # The cursor must cover a push between the two steps.
#> background pier audit events --follow
await oras resolve cloud.example.org/team/app:3
attach team/app:3
await has_attachment cloud.example.org/team/app:3
#> after skopeo sync
for name in team/app:3 team/web:1; do
  digest=$(oras resolve hq.lan/$name)
  prints "$digest" oras resolve cloud.example.org/$name
done
