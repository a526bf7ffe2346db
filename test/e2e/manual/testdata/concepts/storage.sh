getent passwd pier || useradd --system pier
cluster
push team/app:1
healthy
stop a
usual_settings a
#> background pier serve
pids[a]=$!
ready
crane pull registry.lan:5000/team/app:1 app.tar
healthy
#> before pier storage fsck
layer=$(crane manifest registry.lan:5000/team/app:1 | jq -r '.layers[0].digest')
stop a
printf damage | dd conv=notrunc of="$(find /mnt/large/pier/blobs -name "${layer#sha256:}")"
#> fails pier storage fsck
