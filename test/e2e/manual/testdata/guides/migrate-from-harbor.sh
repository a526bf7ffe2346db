# Distribution stands in for Harbor. The directory harbor stands in for the translation.
machine harbor.lan
certificate harbor.lan
cat >config.yml <<END
version: 0.1
http: {addr: ":443", tls: {certificate: /run/harbor.lan.crt, key: /run/harbor.lan.key}}
storage: {filesystem: {rootdirectory: /var/lib/registry}}
END
start harbor ip netns exec harbor.lan env OTEL_TRACES_EXPORTER=none registry serve config.yml
await curl -fsS https://harbor.lan/v2/
REGISTRY=harbor.lan push payments/{api,web}:{v1,pr-1}
echo "$PASSWORD" >harbor.txt

mkdir -p harbor/secrets
printf '%s\n' alice bob >harbor/users.txt
openssl rand -hex 16 >'harbor/secrets/robot$payments+ci'
echo 'grants: [{subject: alice, right: admin, pattern: "**"}]' >harbor/global.yaml
cat >harbor/project-payments.yaml <<'END'
# Not included: user accounts.
namespace: payments
robots: [{name: payments-ci, login: robot$payments+ci, secret_file: secrets/robot$payments+ci}]
grants: [{subject: payments-ci, right: push, pattern: payments/**}]
END

node
user root
#> after pier access explain
crane auth login registry.lan:5000 -u 'robot$payments+ci' --password-stdin <'harbor/secrets/robot$payments+ci'
crane pull registry.lan:5000/payments/api:v1 api.tar
