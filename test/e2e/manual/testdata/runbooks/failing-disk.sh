node
user admin
log_in admin
push team/app:1
