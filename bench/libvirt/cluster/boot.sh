#!/bin/bash
# boot.sh BASE DIRECTORY [FROM TO ro|rw]...
# The first process of a host, in new namespaces. It mounts an overlay of BASE whose changes are kept in DIRECTORY,
# and each FROM at TO. Then it prints its outer process id, and becomes systemd when a line arrives.
set -eu
(($$ == 1))
base=$1 directory=$2
shift 2
umask 022
read -r outer_pid _ < /proc/self/stat

mkdir -p "$directory"/{work,root}
mount -t overlay -o "lowerdir=$base,upperdir=$directory/upper,workdir=$directory/work" overlay "$directory/root"
cd "$directory/root"
while (($# > 0)); do
  if [[ -d $1 ]]; then mkdir -p ".$2"; else touch ".$2"; fi
  mount --bind -o "$3" "$1" ".$2"
  shift 3
done
mount -t tmpfs -o mode=755,nosuid,nodev,noexec tmpfs run

# A private /dev, because the host changes the owners and modes of its devices.
mount -t tmpfs -o mode=755 tmpfs dev
devices=(/dev/{null,zero,full,random,urandom,tty,net/tun})
cp -a --parents "${devices[@]}" .
chmod 666 "${devices[@]#/}"
[[ ! -e /dev/userfaultfd ]] || cp -a /dev/userfaultfd dev
mknod -m 666 dev/ptmx c 5 2
mount -t devpts -o X-mount.mkdir,newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
mount -t tmpfs -o X-mount.mkdir tmpfs dev/shm

# udev and sysctl must leave the machine's kernel alone. Only the network namespace's settings stay writable.
mount -t proc proc proc
mount -t sysfs sysfs sys
for path in proc/sys proc/sys/net sys/devices/virtual/net; do mount --bind $path $path; done
for path in proc/sys sys; do mount -o remount,bind,ro $path; done
mount -t cgroup2 cgroup2 sys/fs/cgroup

# cover FILE TEXT
cover() {
  echo "$2" > "run/.${1##*/}"
  mount --bind "run/.${1##*/}" "$1"
}
# Autostart and the journal recognize a reboot by this id.
cover proc/sys/kernel/random/boot_id "$(< /proc/sys/kernel/random/uuid)"
# libvirt refuses to migrate between hosts with the same mainboard.
mainboard=sys/devices/virtual/dmi/id/product_uuid
[[ ! -e $mainboard ]] || cover $mainboard "$(< /proc/sys/kernel/random/uuid)"
# Only if there is a controller does libvirt register domains with systemd-machined, which orders them at shutdown.
[[ $(< sys/fs/cgroup/cgroup.controllers) ]] || cover sys/fs/cgroup/cgroup.controllers misc

pivot_root . mnt
hash -r
umount -l /mnt
# Under a chroot, whatever joins this mount namespace would land in the machine's own files.
if ! nsenter --mount=/proc/self/ns/mnt test -e /run/.boot_id; then
  echo 'the lab cannot run in a chroot' >&2
  exit 1
fi
# systemd does this only outside containers, and libvirt relies on it.
mount --make-rshared /

echo "$outer_pid"
read -r _
container=dwcp-lab exec /lib/systemd/systemd < /dev/null &> /dev/null
