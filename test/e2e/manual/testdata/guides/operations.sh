unset PIER_DATA_DIR
export TZ=UTC
machine d
machine e
service_cluster
on d package
log_in admin
push team/app:1
has_nodes() { await prints ": healthy.*1 of $1 nodes can fail" pier cluster status; }
has_nodes 3
prints $'\na +leader' pier cluster status || pier cluster transfer a
await prints ': healthy.* leader .* voter .* voter ' pier cluster status
#> before sudo pier init --invite
fill pier1-… "$(pier cluster invite)"
at d
#> before sudo pier cluster status
at
has_nodes 4
#> before sudo systemctl restart
at c
#> before sudo pier cluster drain
at
has_nodes 4
#> before sudo pier cluster set
has_nodes 4
#> before sudo pier cluster leave
on d has_nodes 4
at d
#> before sudo pier cluster status
at
has_nodes 3
#> before sudo pier cluster secret rotate
# These are the steps of "Reuse a removed node".
on d pier cluster rejoin --data-dir /var/lib/pier --yes
on d systemctl enable --now pier
on d has_nodes 4
on d pier cluster leave
on d systemctl disable --now pier
has_nodes 3
#> before sudo pier serve
export OUTPUT # The command runs in a shell of its own.
at e
#> background sudo pier serve
ready /var/lib/e
keys "$(pier cluster invite)"
#> after sudo pier cluster join
has_nodes 4
# A node that was removed before the rotation needs an invite.
find /var/lib/d -mindepth 1 -delete
prints 'now has 5 nodes' on d pier init --invite "$(pier cluster invite)"
