#!/bin/bash
# Keeps one network and mount namespace, and ends everything in it afterwards. Run it under `unshare --net --mount`.
#
#   namespace.sh switch COMMAND...     until COMMAND ends, or a signal comes
#   namespace.sh host FILES LOCAL      until its input ends, as it does when the test dies; mounts FILES on LOCAL
set -eu

# Fail instead of configuring, or emptying, a network that this script was not given for itself.
[[ ! /proc/$$/ns/net -ef /proc/$PPID/ns/net ]]

# Fails if no other process is in this network namespace.
signal_others() {
  local process status=1
  for process in /proc/[0-9]*; do
    [[ $process != "/proc/$$" && $process/ns/net -ef /proc/$$/ns/net ]] || continue
    kill "-$1" "${process#/proc/}" 2>/dev/null && status=0
  done
  return $status
}

# All are stopped first, so that none sees another end.
end_all_others() {
  signal_others STOP || return 0
  while signal_others KILL; do sleep 0.01; done
}

end_switch() {
  trap '' HUP INT TERM
  set +e
  end_all_others 2>/dev/null
  findmnt --raw --noheadings --output TARGET | grep "^$TMPDIR/" | xargs -r umount --lazy
  # Each host holds a shared lock until its last process has ended.
  flock "$TMPDIR" rm -rf "$TMPDIR"
}

switch() {
  TMPDIR=$(mktemp -d --tmpdir dwcp-XXXXXX)
  export TMPDIR
  trap end_switch EXIT
  chmod 755 "$TMPDIR"
  # The hosts see what the test mounts. The machine does not.
  mount --make-rshared /
  ip link set lo up
  "$@" &
  # A dying parent sends its signal once for each of its threads. A handler that exited would, the
  # second time, interrupt the cleanup.
  trap 'kill -KILL $! 2>/dev/null || true' HUP INT TERM
  wait $!
}

host() {
  exec {lock}<"$TMPDIR"
  flock --shared "$lock"
  trap end_all_others EXIT
  # A sysfs shows the interfaces of the namespace that mounted it. /sys/fs holds the cgroups.
  mount -t sysfs sysfs "$2"
  mount --rbind /sys/fs "$2/fs"
  mount --no-mtab --move "$2" /sys
  mount --bind "$1" "$2"
  echo ready
  read -r _ || true
}

"$@"
