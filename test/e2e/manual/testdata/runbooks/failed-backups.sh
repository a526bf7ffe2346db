node
push team/app:{1,2}
pier backup /backup
push team/app:3
instead_of_journalctl() { true; }
instead_of_systemctl() { [ "$1" != start ] || pier backup /backup --keep 7d,4w,12m; }
