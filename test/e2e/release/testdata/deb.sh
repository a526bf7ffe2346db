# Installs, upgrades and removes /pier.deb in a Debian container without systemd. `make test-machines` runs the service.
set -eux

rm -f /etc/dpkg/dpkg.cfg.d/docker # it excludes man pages
apt-get install -y --no-install-recommends /pier.deb
test "$(stat -c '%U %a' /var/lib/pier)" = "pier 700"
test -z "$(ls -A /var/lib/pier)" # nothing has started
grep -q '^ExecStart=/usr/bin/pier backup create' /usr/lib/systemd/system/pier-backup.service
test -s /usr/share/bash-completion/completions/pier
zgrep -q '^\.SH FLAGS' /usr/share/man/man1/pier-cluster-status.1.gz
echo 'log-format: json' >>/etc/pier/pier.yaml
echo data >/var/lib/pier/kept

# The next version has another example of the configuration.
dpkg-deb -R /pier.deb /next
sed -i 's/^Version: .*/Version: 99.0.0/' /next/DEBIAN/control
echo '# new' >>/next/usr/share/pier/pier.yaml
dpkg-deb -Znone -b /next /next.deb
dpkg -i /next.deb </dev/null # fails if dpkg asks about the edited file
grep -q '^log-format: json' /etc/pier/pier.yaml

before=$(find /var/lib/pier -type f -exec sha256sum {} + | sort)
apt-get remove -y pier
test ! -e /usr/bin/pier
test -e /etc/pier/pier.yaml
apt-get purge -y pier
test ! -e /etc/pier
test -n "$before"
test "$before" = "$(find /var/lib/pier -type f -exec sha256sum {} + | sort)"
