machine b
machine c
node
user admin
log_in admin
push team/app:{1,2}
pier webhook add argo https://argocd.lan/api/webhook
pier backup create /backup
cp /var/lib/pier/cluster.secret .
stop a
rm -r /var/lib/pier
instead_of_apt() { package; }
#> after pier init --hostnames
# The client still has the old CA certificate and its old credentials.
crane validate --remote registry.lan:5000/team/app:1
#> before apt install
fill pier1-… "$(pier cluster invite)"
at b
#> after pier init --invite
at
on c package
pier cluster invite | on c pier init --invite -
#> before pier cluster status
await prints ': healthy.*1 of 3 nodes can fail' pier cluster status
await pier doctor
#> before pier backup restore
for name in a b c; do on $name systemctl stop pier; done
rm -r /var/lib/pier /etc/pier
package
#> after pier backup restore
install -o pier -g pier -m 600 cluster.secret /var/lib/pier/cluster.secret
#> after pier init
crane validate --remote registry.lan:5000/team/app:2
