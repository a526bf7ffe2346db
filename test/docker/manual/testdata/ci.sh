node
user root
#> after pier robot trust add
pier robot rm app-ci # the recipes are alternatives
