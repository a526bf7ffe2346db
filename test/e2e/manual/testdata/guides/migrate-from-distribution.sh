machine old.lan
certificate old.lan
htpasswd >htpasswd

# distribution STORAGE starts or restarts the old registry. STORAGE is the beginning of its storage section.
distribution() {
  [ -z "${pids[old]}" ] || stop old || true
  cat >config.yml <<END
version: 0.1
http: {addr: ":5000", tls: {certificate: /run/old.lan.crt, key: /run/old.lan.key}}
$1
  filesystem: {rootdirectory: /var/lib/registry}
END
  start old ip netns exec old.lan env OTEL_TRACES_EXPORTER=none registry serve config.yml
  await curl -fsS https://old.lan:5000/v2/
}

distribution storage:
REGISTRY=old.lan:5000 push team/app:1.{8,9,10,11,12} team/web:1 team/old:1
layer=$(crane manifest old.lan:5000/team/old:1 | jq -r '.layers[0].digest')
mv /var/lib/registry/docker/registry/v2/blobs/sha256/"${layer:7:2}/${layer:7}" lost-layer

node
user root
log_in root
fenced sh >list-tags.sh
#> fails pier import /var/lib/registry --dry-run
mv lost-layer /var/lib/registry/docker/registry/v2/blobs/sha256/"${layer:7:2}/${layer:7}"
#> before pier import /var/lib/registry --replace
REGISTRY=old.lan:5000 push team/app:1.13
distribution "$(fenced yaml)"
REGISTRY=old.lan:5000 prints 405 push team/app:too-late
#> after diff
[ "$(grep -c sha256: pier-tags.txt)" = 8 ]
#> after crane validate
push team/web:1 team/new:1
distribution storage:
#> after xargs
sh list-tags.sh old.lan:5000 | sort | diff - pier-tags.txt
