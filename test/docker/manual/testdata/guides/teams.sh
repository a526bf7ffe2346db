node
user root
user alice
user bob --group qa
log_in root
push payments/api:v1
#> before pier login
unset PIER_DATA_DIR
keys "$PASSWORD"
