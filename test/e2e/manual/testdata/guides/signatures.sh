node
user root
log_in root
push prod/api:{1.4,debug}
export COSIGN_PASSWORD=
openssl genrsa -out company.pem 2048
instead_of_grype() { true; }
#> before pier policy signer add checked
for name in old new; do cosign generate-key-pair --output-key-prefix $name; done
fenced sh >check.sh
chmod +x check.sh
#> background pier audit events
await test -s check.cursor
push prod/api:1.5
await prints 'signed by checked' pier image verify prod/api:1.5
