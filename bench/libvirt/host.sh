#!/bin/sh
# host.sh NAME FOLDER ADDRESS LOOPBACK FIRST_PORT LAST_PORT
# A host with a libvirtd of its own, in the namespaces that it is started in.
# FOLDER holds libvirt's state; /run and /etc/libvirt are private, so that the machine's own libvirt sees nothing.
set -e
name=$1 folder=$2 address=$3 loopback=$4 first_port=$5 last_port=$6
mount --make-rprivate /
mount -t tmpfs tmpfs /run
mkdir -p /run/libvirt /run/lock "$folder"/etc "$folder"/lib "$folder"/log "$folder"/cache
mkdir -p /etc/libvirt /var/lib/libvirt /var/log/libvirt /var/cache/libvirt

cat > "$folder/etc/libvirtd.conf" <<CONF
host_uuid = "$(cat /proc/sys/kernel/random/uuid)"
listen_tls = 0
listen_tcp = 1
listen_addr = "$address"
keepalive_interval = -1
auth_tcp = "none"
auth_unix_rw = "none"
log_outputs = "3:file:/var/log/libvirt/libvirtd.log"
CONF
cat > "$folder/etc/qemu.conf" <<CONF
user = "root"
group = "root"
security_driver = "none"
cgroup_controllers = []
namespaces = []
remember_owner = 0
stdio_handler = "file"
migration_host = "$loopback"
migration_address = "$loopback"
migration_port_min = $first_port
migration_port_max = $last_port
CONF
mount --bind "$folder/etc" /etc/libvirt
mount --bind "$folder/lib" /var/lib/libvirt
mount --bind "$folder/log" /var/log/libvirt
mount --bind "$folder/cache" /var/cache/libvirt

# libvirt needs a user account that only the libvirt-daemon-system package creates.
for table in passwd group; do
  { cat /etc/$table; echo "libvirt-qemu:x:64055:$([ $table = group ] || echo '64055::/var/lib/libvirt:/usr/sbin/nologin')"; } > "$folder/$table"
  mount --bind "$folder/$table" /etc/$table
done

# libvirt needs to resolve its own host name.
printf '127.0.0.1 localhost %s\n' "$name" > "$folder/hosts"
mount --bind "$folder/hosts" /etc/hosts
hostname "$name"
echo apart
exec libvirtd --listen
