# There is no Kubernetes here. A node that starts from the page's two secrets stands in for the pods.
here registry.example.org
other_registry other.example.org
engine
instead_of_make() { pier_image; }
#> before sudo pier setup
start pod pier serve --listen 0.0.0.0:5000 --tls auto --hostnames registry.example.org \
  --initial-secret-file cluster.secret --admin-user admin --admin-password-file admin-password
ready
await prints admin pier user ls
fill 3f0c… "$(pier cluster ca -o json | jq -r .fingerprint)"
#> before docker login
keys "$(cat admin-password)"
