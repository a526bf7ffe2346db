machine argocd.lan chat.lan
certificate argocd.lan
echo '[{"id": "webhook", "execute-command": "/bin/true"}]' >hooks.json
start webhook ip netns exec argocd.lan webhook -hooks hooks.json -urlprefix api -port 443 \
  -secure -cert /run/argocd.lan.crt -key /run/argocd.lan.key
await curl -fsS https://argocd.lan/api/webhook
node
pier webhook add chat https://chat.lan:444/ --format slack
echo https://chat.lan:444/ >slack.txt
#> after pier webhook add argo
push team/app:{1.2,pr-7}
#> before pier webhook ls
await prints 'delivered event 2.*connection refused; next try' pier webhook ls
#> before pier audit events --follow
printf '#!/bin/sh\ntouch deployed\n' >deploy.sh
chmod +x deploy.sh
#> background pier audit events --follow
await test -s deploy.cursor
push team/app:1.3
await test -e deployed
