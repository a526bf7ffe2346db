node
user admin
user alice
pier access grant alice push 'old/**'
pier policy set 'ci/**' --keep-last 10
fenced yaml 2 >payments.yaml
#> after pier apply --export > registry.yaml
fenced yaml >registry.yaml
#> fails pier apply -f registry.yaml --prune --dry-run
