node
user admin
log_in admin
push team/app:1
pier policy set intact-policy --keep-last 17 --yes
pier backup create /backup
push team/app:2
digest=$(crane digest registry.lan:5000/team/app:2)
stop a
LC_ALL=C sed -i s/intact-policy/intact-policx/g /var/lib/pier/state.db
start a pier serve --name a --listen 0.0.0.0:5000 --tls auto --hostnames registry.lan --open
await pier health
crane validate --remote "registry.lan:5000/team/app@$digest"
#> fails pier doctor
#> before pier import
stop a
mv /var/lib/pier /var/lib/pier.damaged
pier backup restore /backup --data-dir /var/lib/pier
node
#> after pier import
crane validate --remote registry.lan:5000/team/app:2
