#!/bin/sh
# Mounts a tmpfs where libvirt creates RAM files, so that domains can have shared RAM. It may run at
# any time: it covers neither files in use nor another mount. It is a shell script because every
# start of libvirtd waits for it.
#
#   mount-ram.sh           mounts the tmpfs if it is missing
#   mount-ram.sh --undo    unmounts it, if this script mounted it and no domain uses it
set -eu

# Also lets a purge of libvirt succeed, which fails to remove a mount point only if that is empty.
MARK=.mounted-by-dwcp
# The size is only a limit. An empty tmpfs takes no memory.
OPTIONS=size=100%,mode=751,nosuid,nodev

backing_directory() {
  setting="^[[:space:]]*memory_backing_dir[[:space:]]*=[[:space:]]*[\"']([^\"']+)[\"'].*"
  configured=$(sed -nE "s/$setting/\1/p" /etc/libvirt/qemu.conf 2> /dev/null | head -n 1)
  if [ -n "$configured" ]; then echo "$configured/libvirt/qemu"; else echo /var/lib/libvirt/qemu/ram; fi
}

contains() {
  [ -n "$(find "$directory" -mindepth 1 "$@" -print -quit)" ]
}

# Files that a power cut has left behind do not count.
is_in_use() {
  # libvirt makes a domain's directory shortly before its QEMU opens the files.
  if contains -type d -newermt '5 seconds ago'; then sleep 5; fi
  contains -type f || return 1
  { find /proc/[0-9]*/fd -type l -printf ' %l\n' || true; cat /proc/[0-9]*/maps; } 2> /dev/null | grep -qF " $directory/"
}

# A host works without the tmpfs, so this is no failure.
leave() {
  echo "No tmpfs is mounted at $directory, because $1."
  exit 0
}

mount_tmpfs() {
  [ -d /var/lib/libvirt/qemu ] || leave "libvirt's QEMU driver is not installed"
  mkdir -p "$directory"
  case $(stat -f -c %T "$directory") in
    tmpfs) return ;;
    hugetlbfs) leave 'it is on huge pages' ;;
  esac
  if mountpoint -q "$directory"; then leave 'another file system is mounted there'; fi
  if is_in_use; then leave 'files there are in use. Migrate or stop their domains, and try again'; fi
  if findmnt --fstab --mountpoint "$directory" > /dev/null; then
    mount "$directory"
  else
    # With the usual source "tmpfs", "mount -a" does not cover this mount if fstab gets a line later.
    # A kernel without transparent huge pages refuses the first attempt.
    mount -t tmpfs -o "$OPTIONS,huge=within_size" tmpfs "$directory" 2> /dev/null ||
      mount -t tmpfs -o "$OPTIONS" tmpfs "$directory"
    touch "$directory/$MARK"
    if command -v restorecon > /dev/null; then restorecon "$directory"; fi
  fi
  echo "Mounted $directory for the shared RAM of libvirt's domains."
}

undo() {
  [ -e "$directory/$MARK" ] || return 0
  if contains ! -name "$MARK"; then
    echo "The tmpfs at $directory stays until the next boot, because domains use it."
  else
    umount "$directory"
  fi
}

# QEMU's user must be able to enter the directories.
umask 022
directory=$(realpath -m "$(backing_directory)")
case $* in
  '') mount_tmpfs ;;
  --undo) undo ;;
  *) echo "usage: $0 [--undo]" >&2 && exit 2 ;;
esac
