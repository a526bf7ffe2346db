node
user root
pier setup registry.lan:5000 --fingerprint "$(pier cluster ca -o json | jq -r .fingerprint)"
#> after export PIER_SERVER
unset PIER_DATA_DIR
log_in ops "$PIER_TOKEN"
push team/app:1.0
