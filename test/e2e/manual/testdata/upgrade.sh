node
push team/app:1
user root
pier robot add prod --grant 'pull:**'
