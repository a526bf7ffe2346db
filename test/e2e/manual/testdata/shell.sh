# The shell that runs a page. It reads scripts from the descriptor 3, and types on its own terminal with the descriptor 4.
set -o pipefail
export PIER_DATA_DIR=/var/lib/pier
OUTPUT=/run/log/background.log # of the last command that runs in the background
PASSWORD='correct horse'
declare -A placeholders pids
machines=1

# example COMMAND runs a command of the manual.
example() {
  local line=$1 text
  for text in "${!placeholders[@]}"; do line=${line//"$text"/${placeholders[$text]}}; done
  if [ -n "${current_machine:-}" ]; then on "$current_machine" eval "$line"; else eval "$line"; fi
}

# fill TEXT VALUE replaces a placeholder or an example's digest, key or time in the following commands.
fill() { placeholders[$1]=$2; }

# keys LINE… types the answers to the next questions.
keys() { printf '%s\n' "$@" >&4; }

# fenced LANGUAGE [N] prints the page's first or Nth block in that language.
fenced() { awk -v start='```'"$1" -v n="${2:-1}" 'on && $1 == "```" { exit } on; $1 == start && !--n { on = 1 }' "$PAGE"; }

# stand_ins PROGRAM… replaces each program with the function instead_of_PROGRAM, until the next call.
# The beginning of a setup defines these functions.
stand_ins() {
  local program
  rm -f /run/stand-ins/*
  for program; do
    printf '#!/bin/bash -e\n%s\n%s\n' "$(declare -f)" "instead_of_$program \"\$@\"" >"/run/stand-ins/$program"
    chmod +x "/run/stand-ins/$program"
  done
  hash -r
}

sudo() { "$@"; } # this is root already

# await COMMAND… repeats a command until it succeeds.
await() {
  local end=$((SECONDS + 120))
  until "$@" >/run/log/await.log 2>&1; do
    [ $SECONDS -lt $end ] || { echo "still fails: $*"; return 1; }
    sleep 0.2
  done
}

# prints PATTERN COMMAND… reports whether the command's output matches.
prints() { local out; out=$("${@:2}" 2>&1 || true); echo "$out"; [[ $out =~ $1 ]]; }

# start NAME COMMAND… runs a server, and stop NAME… ends it.
start() { "${@:2}" >>"/run/log/$1.log" 2>&1 & pids[$1]=$!; }
stop() { local name; for name; do kill "${pids[$name]}"; wait "${pids[$name]}"; done; }

# here NAME… gives names to this machine. machine NAME… adds another one, for `ip netns exec NAME`.
# Call both before you start the servers that use the names: Go programs cache /etc/hosts for five seconds.
here() { echo "10.99.0.1 $*" >>/etc/hosts; }
machine() {
  local address=10.99.0.$((++machines))
  echo "$address $*" >>/etc/hosts
  ip netns add "$1"
  ip link add name "port$machines" type veth peer name eth0 netns "$1"
  ip link set "port$machines" master lan0 up
  ip -n "$1" link set lo up
  ip -n "$1" addr add "$address/24" dev eth0
  ip -n "$1" link set eth0 up
}

# on NAME COMMAND… runs a command or a function on a machine, with that machine's host name, /etc/pier and /var/lib/pier.
# From here, these directories are /etc/pier-NAME and /var/lib/NAME. A name without a `machine` means this machine.
on() {
  local enter=(nsenter --target 1 --mount --net --uts --wd="$PWD") prepare=
  if [ -e "/run/netns/$1" ]; then
    enter+=(ip netns exec "$1" unshare --uts)
    prepare="hostname $1 && mkdir -p /etc/pier{,-$1} /var/lib/{pier,$1} &&
      mount --bind /etc/pier-$1 /etc/pier && mount --bind /var/lib/$1 /var/lib/pier || exit"
  fi
  "${enter[@]}" bash -o pipefail -c "$(declare -f)"$'\n'"$prepare"$'\n"$@"' bash "${@:2}"
}

# at NAME runs the page's following commands on that machine, each in a shell of its own. `at` alone returns here.
at() { current_machine=${1:-}; }

# package does what installing the deb does, and provides a systemctl. Use `on NAME package` for another machine.
package() {
  install -D -m 644 "$SOURCE/deploy/pier.yaml" /usr/share/pier/pier.yaml
  mkdir -p /etc/pier
  sh "$SOURCE/deploy/package/postinstall"
  install -d -o pier -g pier -m 700 /var/lib/pier # `on` has created it for root
  printf '#!/bin/bash\n%s\nunit_control "$@"\n' "$(declare -f)" | install /dev/stdin /run/bin/systemctl
}

# unit_control stands in for systemctl. It runs the command of pier.service as the user pier. It ignores other units.
unit_control() {
  local unit=unit-$HOSTNAME
  [[ " $* " =~ \ pier(\.service)?\  ]] || return 0
  case "$*" in
  show*) echo LoadState=loaded ;;
  is-active*) ! flock -n "/run/$unit.lock" true ;;
  restart*) unit_control stop pier && unit_control start pier ;;
  stop* | "disable --now"*)
    if unit_control is-active pier; then kill "$(cat "/run/$unit.pid")"; fi
    flock "/run/$unit.lock" true
    ;;
  start* | "enable --now"*)
    exec 9>"/run/$unit.lock" # The node inherits the lock, and holds it until it exits.
    flock -n 9 || return 0
    env -i PATH="$PATH" $(cat /etc/pier/pier.env 2>/dev/null) \
      setsid setpriv --reuid pier --regid pier --clear-groups --{inh,ambient}-caps=+net_bind_service \
      $(sed -n 's|^ExecStart=/usr/local/bin/||p' "$SOURCE/deploy/systemd/pier.service") >>"/run/log/$unit.log" 2>&1 &
    echo $! >"/run/$unit.pid"
    exec 9>&-
    for _ in {1..25}; do # A node reports to systemd when it is ready, or after five seconds.
      if pier health --push --data-dir /var/lib/pier &>/dev/null; then break; fi
      sleep 0.2
    done
    unit_control is-active pier
    ;;
  esac
}

# service_cluster FLAG… sets up a on this machine, and b and c on two others, with `pier init`. The user is admin.
service_cluster() {
  local name
  here a a.lan registry.lan
  machine b b.lan
  machine c c.lan
  package
  pier init --hostnames registry.lan --nodes 1 --password-stdin "$@" <<<"$PASSWORD"
  for name in b c; do
    on $name package
    pier cluster invite | on $name pier init --invite -
  done
  healthy
  pier cluster ca | trust
}

# trust adds the certificate on the standard input to the system's CAs.
trust() { cat >>/etc/ssl/certs/ca-certificates.crt; }

# certificate NAME writes /run/NAME.crt and /run/NAME.key, and trusts them.
certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj "/CN=$1" -addext "subjectAltName=DNS:$1" \
    -out "/run/$1.crt" -keyout "/run/$1.key" 2>/dev/null
  trust <"/run/$1.crt"
}

ready() { await pier health --push --data-dir "${1:-$PIER_DATA_DIR}"; }
healthy() { await prints ': healthy' pier cluster status "$@"; }

# node FLAG… starts the node a, as https://registry.lan:5000.
node() {
  here a registry.lan
  start a pier serve --name a --listen 0.0.0.0:5000 --tls auto --hostnames registry.lan --open "$@"
  ready
  pier cluster ca | trust
}

# member NAME FLAG… starts a node of the cluster of a, b and c. If NAME is another machine, its data is in /var/lib/NAME.
member() {
  local enter=() dir=$PIER_DATA_DIR
  if [ -e "/run/netns/$1" ]; then enter=(ip netns exec "$1") dir=/var/lib/$1; fi
  [ -e /run/cluster.secret ] || (umask 077 && openssl rand -base64 32 >/run/cluster.secret)
  start "$1" "${enter[@]}" pier serve --name "$1" --data-dir "$dir" --initial-secret-file /run/cluster.secret \
    --listen 0.0.0.0:5000 --tls auto --hostnames "registry.lan,$1.lan" --open \
    --cluster-listen 0.0.0.0:7000 --cluster-advertise "$1:7000" --join a:7000,b:7000,c:7000 --bootstrap-expect 3 "${@:2}"
}

# usual_settings NAME sets the variables for a `pier serve` that the manual prints without its usual flags.
usual_settings() {
  export PIER_NAME=$1 PIER_LISTEN=0.0.0.0:5000 PIER_TLS=auto PIER_HOSTNAMES=registry.lan PIER_OPEN=true
  export PIER_CLUSTER_LISTEN=0.0.0.0:7000 PIER_CLUSTER_ADVERTISE=$1:7000
}

# cluster FLAG… starts the node a on this machine, and b and c on two others.
cluster() {
  local name
  here a a.lan registry.lan
  machine b b.lan
  machine c c.lan
  for name in a b c; do member $name "$@"; done
  for name in pier b c; do ready /var/lib/$name; done
  healthy
  pier cluster ca | trust
}

# other_registry NAME starts a registry at https://NAME, on a machine of its own.
other_registry() {
  machine "$1"
  certificate "$1"
  start "$1" ip netns exec "$1" pier serve --data-dir "/var/lib/$1" --listen 0.0.0.0:443 --open \
    --hostnames "$1" --tls-cert "/run/$1.crt" --tls-key "/run/$1.key"
  ready "/var/lib/$1"
}

# user NAME FLAG… adds a user. log_in NAME logs crane, oras and cosign in.
user() { pier user add --password-stdin "$@" <<<"$PASSWORD"; }
log_in() { crane auth login "${REGISTRY:-registry.lan:5000}" -u "$1" -p "${2:-$PASSWORD}"; }

# htpasswd prints a file with two users.
htpasswd() { printf '%s:$2y$05$WGDpkrXzXfyuRbnFCoBXxuZIkHu3kyqkWmFMfD6UTMEKqHPzBZCmW\n' bob dave; }

# image NAME:TAG [BYTES] prints a new image, in the format of `docker save`.
image() (
  cd "$(mktemp -d)"
  head -c "${2:-20000}" /dev/urandom >noise
  tar -cf layer.tar noise
  printf '{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
    "$(sha256sum layer.tar | cut -c1-64)" >config.json
  echo '[{"Config":"config.json","RepoTags":["'"$1"'"],"Layers":["layer.tar"]}]' >manifest.json
  tar -c manifest.json config.json layer.tar
)

# push NAME:TAG… pushes new images to $REGISTRY, or else to registry.lan:5000.
push() {
  local name
  for name; do
    image "$name" >/run/image.tar
    crane push ${INSECURE:+--insecure} /run/image.tar "${REGISTRY:-registry.lan:5000}/$name"
  done
}

# engine starts Docker.
engine() {
  start dockerd dockerd --storage-driver=vfs
  await docker info
}

# pier_image builds the image as `make image` does, from the program that the test has built.
pier_image() (
  cd "$(mktemp -d)"
  mkdir -p -m 0700 root/data root/secret root/backup
  cp /run/bin/pier /etc/ssl/certs/ca-certificates.crt .
  DOCKER_BUILDKIT=0 docker build -q -t pier -f - . <"$SOURCE/deploy/Dockerfile.local"
)

# Control groups belong to the host, so Docker has to remove its containers. All else ends with the namespaces.
clean_up() {
  tail -n 12 /run/log/*
  [ ! -e /run/docker.sock ] || docker ps -aq | xargs -r docker rm -f
}
trap clean_up EXIT

while IFS= read -r -d '' -u 3 script; do
  eval "$script"
  printf '\0exit %d\n' $?
done
