export AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret
node
push team/app:1
fill https://ceph.lan http://127.0.0.1:9000
fill s3://images s3://bucket
#> after pier bucket rm
crane validate --remote registry.lan:5000/team/app:1
