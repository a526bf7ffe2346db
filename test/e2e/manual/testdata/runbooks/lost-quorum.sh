service_cluster
log_in admin
push team/app:{1,2}
instead_of_systemctl() { unit_control "$@"; }
three_voters() { await prints ': healthy.*1 of 3 nodes can fail' pier cluster status; }
three_voters
for name in b c; do on $name systemctl stop pier; done
await prints 'NO QUORUM' pier cluster status
#> fails pier cluster status
#> before pier cluster serve-stale
await prints 'serve-stale' pier health
#> after pier health
crane validate --remote registry.lan:5000/team/app:2
#> before pier health
ready
#> before pier cluster rejoin
at b # This machine plays a second survivor.
#> before pier cluster status
at
find /var/lib/c /etc/pier-c -mindepth 1 -delete
on c package
pier cluster invite | on c pier init --invite -
three_voters
await pier doctor
crane validate --remote registry.lan:5000/team/app:2
push team/app:3
