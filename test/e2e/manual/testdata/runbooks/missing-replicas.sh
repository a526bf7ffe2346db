node
user admin
log_in admin
push team/app:1
pier backup create /backup
healthy
#> before pier doctor
layer=$(crane manifest registry.lan:5000/team/app:1 | jq -r '.layers[0].digest')
stop a
find /var/lib/pier/blobs -name "${layer#sha256:}" -delete
node
await prints 'no node has all layers' pier doctor
#> fails pier doctor
#> after pier backup restore
crane validate --remote registry.lan:5000/team/app:1
healthy
await pier doctor
