# Machines that boot Debian with systemd. A setup script loads this file to replace the simulated machines of shell.sh.
BUILT=$SOURCE/.build/machines

mkdir /run/cgroup /run/machines
mount -t cgroup2 cgroup2 /run/cgroup
CGROUP=$(basename "$(mktemp -d /run/cgroup/piertest-XXXXXX)")

# debian_machine NAME creates and starts a machine. The packages are in its directory /packages.
debian_machine() {
  local root=/run/machines/$1
  machine "$1"

  mkdir "$root" "/run/cgroup/$CGROUP/$1"
  tar -x --numeric-owner -f "$BUILT/debian.tar" -C "$root"
  echo "$1" >"$root/etc/hostname"
  printf '127.0.0.1 localhost\n127.0.1.1 %s\n10.99.0.100 registry.lan\n' "$1" >"$root/etc/hosts"
  systemd-id128 new >"$root/etc/machine-id"
  echo 'APT::Get::Assume-Yes "true";' >"$root/etc/apt/apt.conf.d/assume-yes"

  boot "$1"
}

# boot NAME starts a machine that is off, and waits for its services. Each boot gets a new control group of version 2,
# whichever version the host uses.
boot() {
  local group
  group=$(mktemp -d "/run/cgroup/$CGROUP/$1/boot-XXXXXX")

  start "$1" unshare --mount sh -ec 'echo 0 >"$0/cgroup.procs"; mount --bind /run/cgroup /sys/fs/cgroup; exec "$@"' \
    "$group" systemd-nspawn --boot --directory "/run/machines/$1" --network-namespace-path "/run/netns/$1" \
    --capability CAP_NET_ADMIN --bind-ro "$BUILT:/packages" \
    --keep-unit --register no --link-journal no --console read-only
  await prints '^(running|degraded)' on "$1" systemctl is-system-running
}

# shut_down NAME turns a machine off in an orderly way, which is how systemd-nspawn responds to SIGTERM.
shut_down() { stop "$1"; }

# on NAME COMMAND… runs a command on a machine, as root.
on() {
  local init
  init=$(pgrep --parent "${pids[$1]}" --exact systemd) || return
  nsenter --target "$init" --all env -i -C /packages HOME=/root PATH=/usr/sbin:/usr/bin \
    bash -o pipefail -c '"$@"' bash "${@:2}"
}

# remove_machines prints the journals, and removes the control groups, which belong to the host.
remove_machines() {
  local name
  for name in $(ls /run/machines); do on "$name" journalctl --no-pager -n 30 -u pier -u keepalived; done

  echo 1 >"/run/cgroup/$CGROUP/cgroup.kill"
  await find "/run/cgroup/$CGROUP" -type d -delete
}
trap 'set +e; clean_up; remove_machines' EXIT
