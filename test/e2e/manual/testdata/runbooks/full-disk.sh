mkdir /var/lib/pier
mount -t tmpfs -o size=256m,mode=700 tmpfs /var/lib/pier
node --disk-reserve 32MiB
user admin
log_in admin
push ci/app:pr-1 team/app:1
head -c 60M /dev/urandom >large
oras push registry.lan:5000/ci/app:pr-2 large
push ci/app:pr-2
# Shrink the disk, so that the node accepts pushes again only if the page's steps free the large, untagged image.
mount -o "remount,size=$(($(df -m --output=used /var/lib/pier | tail -n 1) + 30))m" /var/lib/pier
await prints 'the disk is full' pier doctor
#> fails pier doctor
#> before pier health
ready
push team/app:2
