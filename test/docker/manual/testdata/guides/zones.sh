# The page starts the first node.
#> background pier serve --zone rack-1
ready
pids[rack]=$!
prints rack-1 pier cluster status
stop rack
rm -r /var/lib/pier
#> before pier serve --zone office
here office
usual_settings office
for name in a b c; do machine $name; done
for name in a b c; do member $name --zone rack-$name --replicas 3; done
healthy --data-dir /var/lib/a
install -D -m 600 /run/cluster.secret /var/lib/pier/cluster.secret
#> background pier serve --zone office
await prints 'office .* never votes +alive' pier cluster status --data-dir /var/lib/a
