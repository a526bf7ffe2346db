node
user root
user alice
pier access grant alice push 'old/**'
pier policy set 'ci/**' --keep-last 10
fenced yaml >registry.yaml
mkdir secrets
echo https://argocd.lan/api/webhook >secrets/webhook-argo.url
openssl rand -hex 16 >secrets/webhook-argo.secret
#> fails pier apply -f registry.yaml --prune --dry-run
