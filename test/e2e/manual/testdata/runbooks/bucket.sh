export AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret
node
push team/app:1
age-keygen -o pier.key
pier bucket set s3://bucket/pier --endpoint http://127.0.0.1:9000 --encrypt-to "$(age-keygen -y pier.key)"
pier bucket sync
fill https://ceph.lan http://127.0.0.1:9000
fill s3://images s3://bucket
#> before AWS_ENDPOINT_URL
cp /var/lib/pier/cluster.secret .
stop a
rm -r /var/lib/pier
#> before pier bucket resume --dry-run
install -m 600 cluster.secret /var/lib/pier/cluster.secret
node
#> after pier bucket resume --yes
crane validate --remote registry.lan:5000/team/app:1
