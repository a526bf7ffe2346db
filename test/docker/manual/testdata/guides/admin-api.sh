start a pier serve
ready
user root
#> after export PIER_SERVER
unset PIER_DATA_DIR
REGISTRY=127.0.0.1:5000
log_in ops "$PIER_TOKEN"
push team/app:1.0
#> background api '/events/stream
await grep '^data: .*}$' $OUTPUT
