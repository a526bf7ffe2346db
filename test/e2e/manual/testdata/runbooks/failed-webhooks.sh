machine argocd.lan
certificate argocd.lan
node
pier webhook add argo https://argocd.lan/api/webhook --format harbor
push team/app:{1,2}
await prints 'connection refused; next try' pier webhook ls
#> before pier webhook test
echo '[{"id": "webhook", "execute-command": "/bin/true"}]' >hooks.json
start webhook ip netns exec argocd.lan webhook -hooks hooks.json -urlprefix api -port 443 \
  -secure -cert /run/argocd.lan.crt -key /run/argocd.lan.key
await curl -fsS https://argocd.lan/api/webhook
#> before pier webhook ls
await prints 'delivered event 2' pier webhook ls
