#!/bin/sh
# Turns new namespaces (unshare --mount --net --uts --pid) into a machine, and runs shell.sh on it. The machine has the
# files of the host's root file system, and keeps its changes in memory.
#   machine.sh REPOSITORY PROGRAM…
set -eu
root=/run/root
mount -t tmpfs tmpfs /run
mkdir $root /run/changes /run/changes.work
mount -t overlay overlay -o lowerdir=/,upperdir=/run/changes,workdir=/run/changes.work $root
mount --rbind /dev $root/dev
mount --rbind /sys $root/sys
mount -t proc proc $root/proc
for dir in run tmp mnt root var/lib; do mount -t tmpfs tmpfs $root/$dir; done
mkdir $root/run/source $root/run/bin $root/run/stand-ins $root/run/lock $root/run/log $root/run/host
mount --bind -o ro "$1" $root/run/source
shift
for program; do
  touch "$root/run/bin/${program##*/}"
  mount --bind -o ro "$program" "$root/run/bin/${program##*/}"
done
cd $root
pivot_root . run/host
umount -l /run/host

# From here on, no change reaches the host. The host's own settings must not reach the test either.
rm -rf /etc/docker /etc/containerd /etc/pier /etc/registry /etc/hosts /etc/resolv.conf /backup
echo '127.0.0.1 localhost' >/etc/hosts
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
hostname a
ip link set lo up
ip link add name lan0 address 02:00:00:00:00:01 type bridge
ip addr add 10.99.0.1/24 dev lan0
ip link set lan0 up
cd /root
export HOME=/root SOURCE=/run/source PATH=/run/stand-ins:/run/bin:$PATH
exec bash $SOURCE/test/e2e/manual/testdata/shell.sh
