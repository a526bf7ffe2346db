node
engine
push team/app:{1.1,1.2}
docker run -d --volume /run/bin:/bin --entrypoint /bin/pier registry.lan:5000/team/app:1.2 serve --data-dir /data
user root
instead_of_kubectl() {
  jq -n '{kind: "List", items: [("app:1.1", "app:1.2", "old:1") |
    {kind: "Pod", spec: {containers: [{image: "registry.lan:5000/team/\(.)"}]}}]}'
}
#> before pier auth login
unset PIER_DATA_DIR
#> before pier storage why
export PIER_DATA_DIR=/var/lib/pier
#> before docker ps
unset PIER_DATA_DIR
