here a
fenced yaml >pier.yaml
start a pier serve --config pier.yaml
ready
await prints pier_ curl -fsS http://10.99.0.1:9500/metrics
user root
#> before pier robot add check
stop a
node
log_in root
image monitoring/check:1 2097152 >/run/check.tar
crane push /run/check.tar registry.lan:5000/monitoring/check:1
#> after pier doctor --image
mkdir -p /var/lib/prometheus/node-exporter
fenced sh | sh -e
grep last_success /var/lib/prometheus/node-exporter/registry.prom
unset PIER_TOKEN
