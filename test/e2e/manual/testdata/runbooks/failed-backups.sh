node
push team/app:{1,2}
pier backup create /backup
push team/app:3
instead_of_journalctl() { true; }
instead_of_systemctl() { [ "$1" != start ] || pier backup create /backup --keep 7d,4w,12m; }
