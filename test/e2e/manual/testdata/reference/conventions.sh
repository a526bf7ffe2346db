node
push shop/web:1
printf 'image:\n\ttouch built\n' >Makefile
#> after pier image show
test -e built
