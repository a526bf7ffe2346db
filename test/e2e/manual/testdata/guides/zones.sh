unset PIER_DATA_DIR
service_cluster
log_in admin
push team/app:1
pier cluster ok-to-stop a --wait
#> before sudo pier cluster ok-to-stop b
at b
#> before sudo pier cluster ok-to-stop c
at c
#> before sudo pier cluster set
at
await prints ': healthy.*rack-3' pier cluster status
#> before sudo pier cluster status
await prints ': healthy(.*pushes work, pulls work){3}' pier cluster status
#> after sudo pier init --capacity
await prints 'rack-1 +1 +500 GiB' pier cluster status
# The section about two sites has this command in a sentence.
pier cluster ok-to-stop c --wait
on c pier init --voter=false
await prints ' c +never votes +alive' pier cluster status
