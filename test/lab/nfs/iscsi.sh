#!/bin/sh
# iscsi.sh FILE ADDRESS: exports FILE with tgt at ADDRESS, and logs the kernel in from the first network namespace,
# because its initiator works in no other.
set -eu
export PATH="$LAB_ISCSI_TOOLS/usr/sbin:$LAB_ISCSI_TOOLS/sbin:$PATH"
export LD_LIBRARY_PATH="$LAB_ISCSI_TOOLS/usr/lib/x86_64-linux-gnu:$LAB_ISCSI_TOOLS/lib/x86_64-linux-gnu"
target=iqn.2020-01.example:vms
on_host="nsenter --net=/proc/1/ns/net"
retry() { for try in $(seq 60); do "$@" && return; sleep 1; done; false; }

tgtd > /dev/null 2>&1
retry tgtadm --lld iscsi --op new --mode target --tid 1 --targetname $target
tgtadm --lld iscsi --op new --mode logicalunit --tid 1 --lun 1 --backing-store "$1"
tgtadm --lld iscsi --op bind --mode target --tid 1 --initiator-address ALL

mkdir -p /etc/iscsi /run/lock
echo InitiatorName=iqn.2020-01.example:host > /etc/iscsi/initiatorname.iscsi
touch /etc/iscsi/iscsid.conf
$on_host iscsid
$on_host iscsiadm --mode node --targetname $target --portal "$2" --op new
retry $on_host iscsiadm --mode node --targetname $target --portal "$2" --login
retry test -b /dev/sda
