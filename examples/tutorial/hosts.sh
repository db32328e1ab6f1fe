#!/usr/bin/env bash
# Three network namespaces that stand in for the hosts of docs/tutorial.md. Run it as root.
#
#   hosts.sh up            creates host-a, host-b and host-c (10.0.0.1 to 10.0.0.3)
#   hosts.sh shell HOST    opens a shell on one of them; further arguments go to bash
#   hosts.sh down          kills what runs on them and removes them
#
# Each host has a bridge br0 and its own /etc/dwcp and /var/lib/dwcp. It shares all other files with this machine, and
# has no route to any other network. DWCP_TUTORIAL_ID keeps several sets of hosts apart.
set -euo pipefail

checkout=$(realpath "$(dirname "$0")/../..")
name=dwcp-tutorial${DWCP_TUTORIAL_ID:+-$DWCP_TUTORIAL_ID}
state=/var/tmp/$name
hosts=(host-a host-b host-c)
private=(/etc/dwcp /var/lib/dwcp)

fail() {
  echo "hosts.sh: $1" >&2
  exit 1
}

up() {
  [[ ! -e $state ]] || fail "the hosts exist already; remove them with: $0 down"
  for tool in ip ping; do
    command -v $tool >/dev/null || fail "$tool is missing: apt-get install iproute2 iputils-ping"
  done
  # The hosts cannot download anything, so dwcp is built and the guest's kernel is fetched here.
  node "$checkout/bin/dwcp.js" --version >/dev/null
  node "$checkout/scripts/guests/linux.mjs" tutorial >/dev/null
  mkdir -m 700 "$state" "$state/bin"
  write_commands
  ip netns add "$name-switch"
  ip -n "$name-switch" link add switch up type bridge
  local number=0
  for host in "${hosts[@]}"; do add_host "$host" $((++number)); done
  echo "${hosts[*]} are up; enter one with: $0 shell host-a"
}

add_host() {
  local host=$1 number=$2 namespace=$name-$1
  for directory in "${private[@]}"; do mkdir -p "$directory" "$state/$host$directory"; done
  ip netns add "$namespace"
  ip -n "$namespace" link set lo up
  # Without a fixed MAC address, a bridge may change its address when a tap interface joins it.
  ip -n "$namespace" link add br0 address "02:00:00:00:00:0$number" up type bridge
  ip -n "$namespace" address add "10.0.0.$number/24" dev br0
  ip -n "$namespace" link add eth0 type veth peer name "$host" netns "$name-switch"
  ip -n "$namespace" link set eth0 master br0 up
  ip -n "$name-switch" link set "$host" master switch up
}

# The three commands that real hosts have installed: dwcp, QEMU and scp.
write_commands() {
  ln -s "$checkout/bin/dwcp.js" "$state/bin/dwcp"
  node "$checkout/scripts/qemu.mjs" | node -e '
    const { binary, args, env } = JSON.parse(fs.readFileSync(0, "utf8"));
    const words = [...Object.entries(env).map((pair) => pair.join("=")), binary, ...args];
    console.log(`#!/bin/sh\nexec env ${words.map((word) => JSON.stringify(word)).join(" ")} "$@"`);
  ' >"$state/bin/qemu-system-x86_64"
  cat >"$state/bin/scp" <<END
#!/usr/bin/env bash
# Stands in for "scp FILE... HOST:PATH" by copying into that host's private directories.
target=\${!#}
exec cp "\${@:1:\$#-1}" "$state/\${target/:/}"
END
  chmod +x "$state/bin/qemu-system-x86_64" "$state/bin/scp"
}

# "ip netns exec" also creates a mount namespace, so only this shell and its children see the mounts.
shell() {
  local host=${1:-}
  [[ " ${hosts[*]} " == *" $host "* && -d $state/$host ]] || fail "no host \"$host\"; run \"$0 up\", then name one of: ${hosts[*]}"
  exec ip netns exec "$name-$host" unshare --uts "$checkout/examples/tutorial/hosts.sh" inside "$@"
}

inside() {
  local host=$1
  shift
  [[ $(ip netns identify) == "$name-$host" ]] || fail "use: $0 shell $host"
  for directory in "${private[@]}"; do mount --bind "$state/$host$directory" "$directory"; done
  hostname "$host"
  cd "$checkout"
  exec env PATH="$state/bin:$PATH" DWCP_NO_SETUP=1 PS1="$host# " bash --norc "$@"
}

down() {
  for host in "${hosts[@]}" switch; do
    local namespace=$name-$host
    [[ -e /run/netns/$namespace ]] || continue
    [[ $(ip netns identify) != "$namespace" ]] || fail "leave the shell of $host first"
  done
  for host in "${hosts[@]}" switch; do
    local namespace=$name-$host pids
    [[ -e /run/netns/$namespace ]] || continue
    while pids=$(ip netns pids "$namespace") && [[ -n $pids ]]; do
      # A process may exit between the listing and the signal.
      kill -KILL $pids 2>/dev/null || true
      sleep 0.1
    done
    ip netns delete "$namespace"
  done
  rm -rf "$state"
  # The mount points are removed if they are empty and no other set of hosts uses them.
  compgen -G '/run/netns/dwcp-tutorial*' >/dev/null || rmdir "${private[@]}" 2>/dev/null || true
}

((EUID == 0)) || fail 'run this as root'
case ${1:-} in
up | shell | inside | down) "$@" ;;
*) fail 'usage: hosts.sh up | shell HOST | down' ;;
esac
