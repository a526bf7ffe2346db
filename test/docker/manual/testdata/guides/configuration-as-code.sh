node
user root
user alice
pier access grant alice push 'old/**'
pier policy set 'ci/**' --keep-last 10
fenced yaml >registry.yaml
fenced yaml 2 >payments.yaml
mkdir secrets
echo https://argocd.lan/api/webhook >secrets/webhook-argo.url
openssl rand -hex 16 >secrets/webhook-argo.secret
#> fails pier apply -f registry.yaml --prune --dry-run
