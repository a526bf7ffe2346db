node
push team/app:1
user root
