#!/bin/bash
# emulate.sh ADDRESS SHARED DISK
# Runs in a host's container, and boots a copy of it from DISK in QEMU, which takes over ADDRESS and mounts SHARED.
# "ssh emulated" then runs a command there. The container ends with QEMU, and so with a reset of the copy.
set -eu
address=$1 shared=$2 disk=$3
printf -v suffix %02x "${address##*.}"

make_disk() {
  ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
  cp /root/.ssh/{id_ed25519.pub,authorized_keys}
  # An emulated key exchange takes seconds, so all commands share one connection.
  printf '%s\n' 'HostName 127.0.0.1' 'Port 2222' 'StrictHostKeyChecking accept-new' 'LogLevel error' 'BatchMode yes' \
    'ControlMaster auto' 'ControlPath /run/ssh-emulated' 'ControlPersist yes' 'ConnectTimeout 30' > /root/.ssh/config
  cd /etc/systemd/network
  printf '%s\n' '[NetDev]' Name=br0 Kind=bridge "MACAddress=$(< /sys/class/net/br0/address)" > br0.netdev
  printf '%s\n' '[Match]' Name=br0 '[Network]' "Address=$address/24" "Gateway=${address%.*}.254" > br0.network
  printf '%s\n' '[Match]' Name=eth0 '[Network]' Bridge=br0 > eth0.network
  printf '%s\n' '[Match]' Name=eth1 '[Network]' Address=10.0.2.15/24 > eth1.network
  systemctl -q enable systemd-networkd
  echo "shared $shared virtiofs defaults" > /etc/fstab
  # The bind mount shows the root file system without what is mounted on it. The copy has a watchdog of its own, so
  # the tmpfs hides the guard's stand-in.
  unshare --mount sh -ec "mount --bind / /mnt
    mount -t tmpfs -o mode=755 tmpfs /mnt/etc/systemd/system/dwcp-guard.service.d
    mkfs.ext4 -q -d /mnt $disk 8G"
  systemctl -q disable systemd-networkd
  rm /etc/fstab
}

[[ -e $disk ]] || make_disk
ip -batch - << END
address flush dev br0
link set br0 address 02:77:00:00:01:$suffix
tuntap add tap0 mode tap
link set tap0 master br0 up
END

rm -f /run/shared.sock
systemd-run -q /usr/lib/qemu/virtiofsd --socket-path=/run/shared.sock -o source="$shared",cache=none,xattr,modcaps=+sys_admin
timeout 60 sh -c 'until [ -S /run/shared.sock ]; do sleep 0.1; done'
options=(root=/dev/vda rw console=ttyS0 quiet net.ifnames=0 no_timer_check tsc=reliable mitigations=off
  systemd.default_timeout_start_sec=900)
# One processor, because with two QEMU 10 sometimes aborts in the firmware.
systemd-run -q -p SuccessAction=exit-force -p FailureAction=exit-force \
  qemu-system-x86_64 -nodefaults -display none -no-reboot -accel tcg -cpu Westmere -smp 1 \
  -machine q35,memory-backend=ram -object memory-backend-memfd,id=ram,size=2G,share=on \
  -kernel /vmlinuz -initrd /initrd.img -append "${options[*]}" -serial file:/var/log/console \
  -drive "file=$disk,format=raw,if=virtio,cache=unsafe" -device virtio-rng-pci -device i6300esb \
  -chardev socket,id=shared,path=/run/shared.sock -device vhost-user-fs-pci,chardev=shared,tag=shared \
  -nic "tap,model=virtio-net-pci,ifname=tap0,script=no,downscript=no,mac=02:77:00:00:02:$suffix" \
  -nic user,model=virtio-net-pci,restrict=on,hostfwd=tcp:127.0.0.1:2222-:22
