node
user root
#> after pier robot trust add
pier robot rm app-ci --yes # the recipes are alternatives
#> before pier image ls
log_in jenkins "$(pier robot rotate jenkins --yes)"
push team/app:1
