fenced ini >pier.env
service_cluster
log_in admin
push team/app:1
fill https://ceph.lan http://a:9000
fill s3://images s3://bucket
#> after systemctl restart
for name in b c; do
  healthy
  on $name install -m 600 pier.env /etc/pier/pier.env
  on $name systemctl restart pier
done
healthy
#> after pier storage bucket rm
crane validate --remote registry.lan:5000/team/app:1
