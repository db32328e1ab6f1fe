/** Real storage servers on one of the lab's hosts, which need `STORAGE_PACKAGES`. */
import { randomUUID } from 'node:crypto';
import type { LabHost } from './host.ts';

export const STORAGE_PACKAGES: readonly string[] = [
  'qemu-block-extra',
  'tgt',
  'ceph-mon',
  'ceph-osd',
];

/** One monitor and one OSD in memory, with the pool `vms`. Timeouts and features are Ceph's defaults. */
export async function serveCeph(server: LabHost, hosts: readonly LabHost[]): Promise<void> {
  const settings = [
    `fsid = ${randomUUID()}`,
    `mon_host = ${server.address}`,
    `public_network = ${server.address}/24`,
    ...['cluster', 'service', 'client'].map((who) => `auth_${who}_required = none`),
    'mon_data_avail_crit = 1',
    'osd_objectstore = memstore',
    'osd_pool_default_size = 1',
    'osd_crush_chooseleaf_type = 0',
  ];
  for (const host of hosts) host.write('/etc/ceph/ceph.conf', `[global]\n${settings.join('\n')}\n`);
  await server.sh(`
    mkdir -p /var/lib/ceph/mon /var/lib/ceph/osd/ceph-0
    monmaptool --create --fsid "$(ceph-conf fsid)" --addv a [v2:${server.address}:3300,v1:${server.address}:6789] /tmp/monmap
    ceph-mon -i a --mkfs --monmap /tmp/monmap
    systemd-run ceph-mon -i a -f
    timeout 60 ceph osd create
    ceph-osd -i 0 --mkfs
    systemd-run ceph-osd -i 0 -f
    timeout 60 sh -c 'until ceph osd stat | grep -q " 1 up"; do sleep 1; done'
    ceph osd pool create vms 1`);
}

/** Creates an image, and returns the `<source>` of a disk on it. */
export async function cephImage(server: LabHost, name: string): Promise<string> {
  await server.run('timeout', '60', 'rbd', 'create', '--size', '16M', `vms/${name}`);
  return source(server, 'rbd', `vms/${name}`);
}

/** Exports one LUN with tgt, and returns the `<source>` of a disk on it. */
export async function iscsiLun(server: LabHost): Promise<string> {
  const target = 'iqn.2020-01.example:vms';
  await server.sh(`
    truncate -s 16M /var/lib/lun
    systemctl start tgt
    tgtadm --lld iscsi --op new --mode target --tid 1 --targetname ${target}
    tgtadm --lld iscsi --op new --mode logicalunit --tid 1 --lun 1 --backing-store /var/lib/lun
    tgtadm --lld iscsi --op bind --mode target --tid 1 --initiator-address ALL`);
  return source(server, 'iscsi', `${target}/1`);
}

function source({ address }: LabHost, protocol: string, name: string): string {
  return `<source protocol='${protocol}' name='${name}'><host name='${address}'/></source>`;
}
