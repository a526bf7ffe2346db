# The deb and rpm packages. cmd/release sets the variables, and writes the files in $WORK.
name: pier
arch: ${ARCH}
version: ${VERSION}
maintainer: ${MAINTAINER}
section: net
priority: optional
license: Apache-2.0
description: |-
  container registry that is a cluster
  Pier stores OCI and Docker images on one machine or on several.
  Clients can push to and pull from any node.
recommends: [ca-certificates]
overrides:
  deb:
    depends: [passwd]
  rpm:
    depends: [/usr/sbin/useradd]
rpm:
  buildhost: localhost
scripts:
  postinstall: deploy/package/postinstall
  preremove: deploy/package/preremove
  postremove: deploy/package/postremove
contents:
  - {src: "bin/pier-linux-${ARCH}", dst: /usr/bin/pier, expand: true, file_info: {mode: 0755}}
  - {dst: /etc/pier, type: dir, file_info: {mode: 0755}}
  # In the deb, the file is no conffile, because dpkg would interrupt upgrades to ask about the one that `pier init` wrote.
  # postinstall copies the example instead.
  - {packager: rpm, src: deploy/pier.yaml, dst: /etc/pier/pier.yaml, type: config|noreplace, file_info: &text {mode: 0644}}
  - {packager: deb, src: deploy/pier.yaml, dst: /usr/share/pier/pier.yaml, file_info: *text}
  - {src: "${WORK}/*.service", dst: /usr/lib/systemd/system/, expand: true, file_info: *text}
  - {src: "${WORK}/*.timer", dst: /usr/lib/systemd/system/, expand: true, file_info: *text}
  - {src: "${WORK}/*.1.gz", dst: /usr/share/man/man1/, expand: true, file_info: *text}
  - {src: "${WORK}/pier.bash", dst: /usr/share/bash-completion/completions/pier, expand: true, file_info: *text}
  - {src: "${WORK}/pier.fish", dst: /usr/share/fish/vendor_completions.d/pier.fish, expand: true, file_info: *text}
  - {dst: /usr/share/doc/pier, type: dir, file_info: {mode: 0755}}
  - {src: README.md, dst: /usr/share/doc/pier/README.md, file_info: *text}
  - {src: CHANGELOG.md, dst: /usr/share/doc/pier/CHANGELOG.md, file_info: *text}

  - {packager: deb, src: "${WORK}/pier.zsh", dst: /usr/share/zsh/vendor-completions/_pier, expand: true, file_info: *text}
  - {packager: deb, src: "${WORK}/changelog.gz", dst: /usr/share/doc/pier/changelog.gz, expand: true, file_info: *text}
  - {packager: deb, src: deploy/package/copyright, dst: /usr/share/doc/pier/copyright, file_info: *text}
  - {packager: deb, src: deploy/package/lintian-overrides, dst: /usr/share/lintian/overrides/pier, file_info: *text}

  - {packager: rpm, src: "${WORK}/pier.zsh", dst: /usr/share/zsh/site-functions/_pier, expand: true, file_info: *text}
  - {packager: rpm, src: LICENSE, dst: /usr/share/doc/pier/LICENSE, type: license, file_info: *text}
