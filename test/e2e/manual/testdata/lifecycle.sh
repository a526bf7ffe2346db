# What happens to the production tutorial's cluster later on. TestMachines runs the sections in order.
holders() {
  local name
  for name in a b c; do
    if [ -n "$(ip -n $name address show to 10.99.0.100)" ]; then printf %s $name; fi
  done
}

# served_by PATTERN waits until one matching machine holds the address, and then pulls and pushes through it.
served_by() {
  await prints "^$1\$" holders
  reachable
  await docker pull registry.lan:5000/team/app:1
  image registry.lan:5000/team/app:new | docker load
  await docker push registry.lan:5000/team/app:new
}

# takes_over NAME checks that the machine's keepalived finds its node working, and that it takes the address.
takes_over() {
  local name others
  others=$(tr -d "$1" <<<'a b c')
  await prints 'to 200$' on "$1" eval 'journalctl -b -u keepalived -o cat | grep "effective priority" | tail -n 1'

  for name in $others; do on $name systemctl stop keepalived; done
  served_by "$1"
  for name in $others; do on $name systemctl start keepalived; done
}

process_on() { on "$1" systemctl show pier --value --property MainPID; }

ctr2() { "$SOURCE/.build/bin/containerd2/ctr" --address /run/containerd2/sock "$@"; }

# sent_by DEVICE TC… prints how many bytes have passed the limit that during_transfers sets.
sent_by() { "${@:2}" -s class show dev "$1" | awk '/Sent/ { print $2 }'; }
are_under_way() { (($(sent_by lan0 tc) > 500000 && $(sent_by eth0 tc -n "$1") > 500000)); }

# during_transfers NAME COMMAND… runs a command while containerd pushes and pulls through the machine, which must hold
# the address. Both transfers need 20 more seconds, and must succeed.
during_transfers() {
  local repository=registry.lan:5000/team/slow-$RANDOM limit transfer transfers=()
  image $repository:pulled 6500000 | docker load
  docker push $repository:pulled
  image $repository:pushed 6500000 | ctr2 images import --no-unpack -

  limit='qdisc add dev DEVICE root handle 1: htb
    class add dev DEVICE parent 1: classid 1:1 htb rate 300kbps
    filter add dev DEVICE parent 1: protocol ip u32 match ip MATCH 10.99.0.100 flowid 1:1'
  sed 's/DEVICE/lan0/; s/MATCH/dst/' <<<"$limit" | tc -batch -
  sed 's/DEVICE/eth0/; s/MATCH/src/' <<<"$limit" | tc -n "$1" -batch -

  for transfer in "push $repository:pushed" "pull --snapshotter native $repository:pulled"; do
    ctr2 images ${transfer%% *} --local --user "admin:$PASSWORD" --skip-verify ${transfer#* } >/dev/null &
    transfers+=($!)
  done
  await are_under_way "$1"

  "${@:2}"
  for transfer in "${transfers[@]}"; do wait "$transfer"; done

  tc qdisc del dev lan0 root
  tc -n "$1" qdisc del dev eth0 root
}

#> A restart interrupts no transfer through the virtual IP address.
printf 'version = 3\ndisabled_plugins = ["io.containerd.nri.v1.nri", "io.containerd.grpc.v1.cri"]\n' >/run/containerd2.toml
start containerd2 "$SOURCE/.build/bin/containerd2/containerd" --config /run/containerd2.toml \
  --root /run/containerd2/root --state /run/containerd2/state --address /run/containerd2/sock
await ctr2 version

takes_over c
on c pier cluster ok-to-stop c --wait
during_transfers c on c systemctl restart pier
prints 'keeping the virtual IP address' on c journalctl -u pier
redundant c

#> A machine reboots without interrupting a transfer, and both services return by themselves.
takes_over c
during_transfers c shut_down c
served_by '[ab]'
boot c
redundant c
takes_over c

#> Neither SIGHUP, an unreadable key nor a new package stops a node.
process=$(process_on b)
on b eval "kill -HUP $process"

certificate registry.lan
cp -p /run/registry.lan.{crt,key} /run/machines/b/srv/
prints "can't read /srv/registry.lan.key" \
  on b pier init --tls '' --tls-cert /srv/registry.lan.crt --tls-key /srv/registry.lan.key

settings=$(on b cat /etc/pier/pier.yaml)
on b apt install ./pier_99.0.0_amd64.deb </dev/null
test "$(on b cat /etc/pier/pier.yaml)" = "$settings"
test "$(process_on b)" = "$process"

#> A restart completes the upgrade.
on b systemctl restart pier
redundant b
await prints v99.0.0 on a pier cluster status -o json
takes_over b

#> The data moves to another directory, and keepalived follows.
on b systemctl stop pier
await prints 'pier_pushes\) failed' on b eval 'journalctl -u keepalived | grep "VRRP_Script(pier_pushes)" | tail -n 1'
on b mv /var/lib/pier /srv/pier
on b sed -i s,/var/lib/pier,/srv/pier, /etc/pier/pier.yaml
on b mkdir /etc/systemd/system/pier.service.d
on b tee /etc/systemd/system/pier.service.d/override.conf <<<$'[Service]\nReadWritePaths=/srv/pier'
on b systemctl daemon-reload
on b systemctl start pier
redundant b
takes_over b

#> A machine whose node is stopped doesn't hold the address, even if no other machine wants it.
for name in b c; do on $name systemctl stop keepalived; done
served_by a
on a systemctl stop pier
await prints '^$' holders
await prints "keepalived isn't checking" on b pier doctor
for name in b c; do on $name pier init --nodes 1; done
served_by '[bc]'

#> A machine that loses its disk creates no second registry, and an invite brings it back.
on a find /var/lib/pier -mindepth 1 -delete
if on a systemctl start pier; then false; fi
await prints 'require-init is set' on a journalctl -u pier -p err
on a systemctl stop pier
prints 'was set up before' on a pier init --hostnames registry.lan
prints 'now has 3 nodes' on a pier init --invite "$(on b pier cluster invite)"
redundant a

#> The journal knows the priority of each line.
warnings=$(on b journalctl -u pier -p warning -o cat)
[[ $warnings == *level=WARN* && $warnings != *level=INFO* ]]

#> A node is uninstalled, and its machine never takes the address again.
takes_over c
on c pier cluster leave
on c apt remove -y pier </dev/null
for unit in pier keepalived; do prints '^(inactive|failed)$' on c systemctl is-active $unit; done
prints '^disabled$' on c systemctl is-enabled keepalived
served_by '[ab]'

# keepalived would have kept running if its configuration had been edited.
on c systemctl start keepalived
for name in a b; do on $name systemctl stop pier; done
await prints '^$' holders
for name in a b; do on $name systemctl start pier; done
served_by '[ab]'

#> Root loses a saved login with the password, and the error names the way back in.
on a sh -c 'pier cluster ca >/run/ca.crt'
on a pier auth login registry.lan:5000 -u admin --ca /run/ca.crt --password-stdin <<<"$PASSWORD"
on a pier user password admin --password-stdin --yes --data-dir /var/lib/pier <<<forgotten-password
await prints 'add --data-dir /var/lib/pier' on a pier user ls
