# Each way to install runs on this machine, after the previous one has been removed.
unset PIER_DATA_DIR
here a registry.lan
for name in b c; do machine $name; done
instead_of_apt() { package; }
remove_node() {
  systemctl stop pier
  rm -r /etc/pier /var/lib/pier
}
#> before sudo useradd
rm -rf /etc/pier /var/lib/pier
sed -i '/^pier:/d' /etc/passwd /etc/shadow /etc/group /etc/gshadow
ln -s /run/bin "$SOURCE/deploy" .
#> before sudo pier init
keys "$PASSWORD" "$PASSWORD"
#> before sudo pier cluster status
healthy
#> before sudo install -o pier
remove_node
for name in a b c; do on $name package; done
#> before sudo systemctl enable
fenced yaml >/etc/pier/pier.yaml
for name in b c; do
  cp -p /var/lib/pier/cluster.secret /var/lib/$name/
  fenced yaml | sed "s/advertise: a/advertise: $name/" >/etc/pier-$name/pier.yaml
  on $name systemctl enable --now pier
done
#> before sudo pier cluster status
await prints ': healthy.*1 of 3 nodes can fail' pier cluster status
#> before sudo pier user add
keys "$PASSWORD" "$PASSWORD"
