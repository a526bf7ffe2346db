service_cluster
log_in admin
push team/app:1
instead_of_journalctl() { true; }
instead_of_systemctl() { unit_control "$@"; }
three_voters() { await prints ': healthy.*1 of 3 nodes can fail' pier cluster status; }
three_voters
on c systemctl stop pier
await prints ': degraded.*c does not answer' pier cluster status
#> fails pier cluster status
at c
#> after systemctl restart
three_voters
#> before pier cluster status
at
three_voters
