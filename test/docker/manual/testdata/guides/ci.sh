node
user root
#> after pier robot trust add
pier robot rm app-ci --yes # the recipes are alternatives
