#!/bin/bash
# boot.sh NAME FILES [FROM TO]...
# The first process of a host, in the namespaces that it is started in. It ends with its input, and the host with it.
# FILES holds what survives a power cut. Each FROM is mounted at TO.
set -e
name=$1 files=$2
shift 2
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/libvirt /run/lock /run/ram /run/lab/dev
# As dwcp advises for shared RAM. A kernel without transparent huge pages refuses the option.
mount -t tmpfs -o huge=within_size,mode=755 tmpfs /run/ram 2>/dev/null || true
umount -l /sys/fs/cgroup 2>/dev/null || true
mount -t sysfs sysfs /sys

# Overlays keep every change from the machine's own files.
for path in /etc /var/lib /var/log /var/cache /usr/local/bin; do
  mkdir -p "/run/lab/upper$path" "/run/lab/work$path"
  mount -t overlay -o "lowerdir=$path,upperdir=/run/lab/upper$path,workdir=/run/lab/work$path" overlay "$path"
done
for path in /etc/libvirt /etc/dwcp /var/lib/libvirt /var/lib/dwcp /var/log/libvirt /var/cache/libvirt; do
  mount --bind -o X-mount.mkdir "$files$path" "$path"
done
while [ $# -gt 0 ]; do
  mount --bind -o X-mount.mkdir "$1" "$2"
  shift 2
done
ln -sf /run/lab/tools/qemu-system-x86_64 /usr/local/bin/

# Only the package libvirt-daemon-system creates this account.
sed -i '/^libvirt-qemu:/d' /etc/passwd /etc/group
echo libvirt-qemu:x:64055:64055::/var/lib/libvirt:/bin/false >> /etc/passwd
echo libvirt-qemu:x:64055: >> /etc/group
echo "127.0.0.1 localhost $name" > /etc/hosts
hostname "$name"

# Without /dev/kvm, because libvirt probes QEMU again at every call while QEMU's user cannot open it.
mount -t tmpfs -o mode=755 tmpfs /run/lab/dev
mkdir /run/lab/dev/{pts,shm}
(cd /dev; cp -a --parents null zero full random urandom tty fd std* net/tun userfaultfd /run/lab/dev 2>/dev/null) || true
umount -l /dev
mount --move /run/lab/dev /dev
mount -t devpts -o ptmxmode=666 devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
ln -s pts/ptmx /dev/ptmx

echo ready
read -r _
