printf '%s\n' AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret >pier.env
for dir in /etc/pier{,-b,-c}; do install -D pier.env $dir/pier.env; done
service_cluster
log_in admin
push team/app:{1,2,3}
age-keygen -o pier.key
pier storage bucket set s3://bucket/pier --endpoint http://a:9000 --encrypt-to "$(age-keygen -y pier.key)"
pier storage bucket sync
fill https://ceph.lan http://a:9000
fill s3://images s3://bucket
#> before install -m 600 pier.env
cp /var/lib/pier/cluster.secret .
kill -9 $(cat /run/unit-?.pid)
for name in a b c; do flock /run/unit-$name.lock true; done
rm -r /var/lib/{pier,b,c} /etc/pier{,-b,-c}
for name in a b c; do on $name package; done
#> after pier init --hostnames
fill pier1-… "$(pier cluster invite)"
at b
#> after pier init --invite
at
on c install -m 600 pier.env /etc/pier/pier.env
pier cluster invite | on c pier init --invite -
#> after pier storage bucket resume --yes
healthy
test -z "$(find /var/lib/{pier,b,c}/blobs -type f -path '*/sha256/*')"
for host in registry.lan b c; do
  REGISTRY=$host:5000 log_in admin
  for tag in 1 2 3; do crane validate --remote $host:5000/team/app:$tag; done
done
