#!/bin/sh
# serve.sh DIRECTORY LEASE_SEC: exports a new file system at DIRECTORY with the kernel's NFSv4 server.
set -eu
export PATH="$LAB_NFS_TOOLS/usr/sbin:$PATH"
export LD_LIBRARY_PATH="$LAB_NFS_TOOLS/usr/lib/x86_64-linux-gnu:$LAB_NFS_TOOLS/lib/x86_64-linux-gnu"

mkdir -p "$1" /var/lib/nfs/v4recovery
touch /var/lib/nfs/etab /var/lib/nfs/rmtab
mount -t tmpfs export "$1"
mount -t nfsd nfsd /proc/fs/nfsd
exportfs -i -o rw,sync,fsid=0,no_root_squash,no_subtree_check "10.77.0.0/24:$1"
rpc.mountd --no-nfs-version 2 --no-nfs-version 3
rpc.nfsd --no-nfs-version 3 --lease-time "$2" --grace-time 10
