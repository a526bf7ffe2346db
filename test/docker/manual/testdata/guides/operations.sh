here d
for name in a b c; do machine $name; done
for name in a b c; do member $name; done
for name in a b c; do ready /var/lib/$name; done
healthy --data-dir /var/lib/a
#> background pier serve
ready
keys "$(pier cluster invite --data-dir /var/lib/a)"
#> after pier cluster join
await prints ': healthy.* of 4 nodes' pier cluster status
