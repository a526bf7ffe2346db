machine cloud.example.org
certificate cloud.example.org
cat >config.yml <<END
version: 0.1
http: {addr: ":443", tls: {certificate: /run/cloud.example.org.crt, key: /run/cloud.example.org.key}}
auth: {htpasswd: {realm: cloud, path: /run/cloud.htpasswd}}
storage: {filesystem: {rootdirectory: /var/lib/registry}}
END
echo secret >cloud.txt
echo 'ci:$2y$04$FzygPZIjjJDRRfaB3x55hesxuHTKUxptSMODAC5.7tju0e3wgemN6' >/run/cloud.htpasswd
start cloud ip netns exec cloud.example.org env OTEL_TRACES_EXPORTER=none registry serve config.yml
await curl -fsS -u ci:secret https://cloud.example.org/v2/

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

oras login cloud.example.org --username ci --password-stdin <cloud.txt
REGISTRY=cloud.example.org push acme/web:1
#> after (umask 077; pier robot add
oras login hq.lan --username replicator --password-stdin <replicator.txt
unset PIER_DATA_DIR
#> background pier export https://cloud.example.org 'team/**' --as acme --user ci --password-file cloud.txt --follow
has_attachment cloud.example.org/acme/app:1
as_root push team/app:3
await oras resolve cloud.example.org/acme/app:3
attach team/app:3
await has_attachment cloud.example.org/acme/app:3
#> after oras resolve cloud.example.org
for name in app:3 web:1; do
  digest=$(oras resolve hq.lan/team/$name)
  prints "$digest" oras resolve cloud.example.org/acme/$name
done
#> before pier upstream add
unset PIER_SERVER PIER_TOKEN
export PIER_DATA_DIR=/var/lib/pier
#> before pier upstream rm
pier image rm --yes team/web:2 --data-dir /var/lib/hq.lan
pier upstream sync hq.lan/team
stop hq.lan
#> after pier upstream rm
crane validate --remote registry.lan:5000/team/web:2 # The deletion wasn't replicated.
has_attachment registry.lan:5000/team/app:1
push team/app:after-failover
