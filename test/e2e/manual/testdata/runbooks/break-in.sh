cluster
for name in admin alice bob carol; do user $name; done
pier robot add ci --grant push:team/app
for name in alice carol; do
  pier auth login --server https://registry.lan:5000 --user $name --password-stdin <<<"$PASSWORD"
  pier auth token add laptop --server https://registry.lan:5000
done
pier auth logout --server https://registry.lan:5000
log_in admin
push team/app:1
stop c
ready
await prints 'c does not answer' pier cluster status
#> before pier auth token rm
keys y
#> before pier user password
keys 'another horse' 'another horse'
#> before pier robot rotate
keys y
#> fails pier access inventory -o json | diff
#> before sudo pier setup
fill FINGERPRINT "$(pier cluster ca -o json | jq -r .fingerprint)"
#> before pier user password
keys 'another horse' 'another horse'
#> before pier auth token rm
keys y
#> before pier robot rotate
keys y
