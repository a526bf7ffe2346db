node
user root
user alice
pier access grant alice owner 'payments/**'
pier auth login registry.lan:5000 -u alice --password-stdin <<<"$PASSWORD"
pier robot add payments-ci --grant 'push:payments/**' --server registry.lan:5000
pier access grant authenticated pull 'payments/**' --server registry.lan:5000
