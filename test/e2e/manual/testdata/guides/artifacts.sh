node
push team/app:1.0
user root
user alice
pier access grant alice push 'team/**'

# From here on, clients must get the registry's CA from the page's commands.
: >/etc/ssl/certs/ca-certificates.crt
#> before regctl registry set
other_registry registry.example.com
head -c 1000000 /dev/urandom >model.gguf
