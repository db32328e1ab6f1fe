import assert from 'node:assert/strict';
import { test } from 'node:test';
import { cephNameOf } from '../../src/protocols/libvirt/disks/domain-disks.ts';
import { parseXml } from '../../src/protocols/libvirt/xml.ts';
import {
  cephImageOf,
  displayName,
  formatRbdName,
} from '../../src/protocols/vmm/disks/ceph-names.ts';
import { fc } from '../util/fast-check.ts';

const NAMED = {
  pool: 'vms',
  namespace: 'team',
  image: 'db',
  user: 'qemu',
  conf: '/etc/ceph/a.conf',
};

test("QEMU's names and libvirt's XML for one Ceph image all parse to the same value", () => {
  const json = (servers: object): string =>
    `json:${JSON.stringify({ driver: 'raw', file: { driver: 'rbd', ...NAMED, ...servers } })}`;
  const xml = `<disk><source protocol='rbd' name='vms/team/db'><host name='fd00::1' port='3300'/>
    <auth username='qemu'/><config file='/etc/ceph/a.conf'/></source></disk>`;
  for (const name of [
    String.raw`rbd:vms/team/db:id=qemu:key=SECRET:mon_host=[fd00\:\:1]\:3300:conf=/etc/ceph/a.conf`,
    json({ server: [{ host: 'fd00::1', port: '3300' }] }),
    json({ 'server.0.host': 'fd00::1', 'server.0.port': '3300' }),
    cephNameOf(parseXml(xml)) ?? '',
  ]) {
    assert.deepEqual(cephImageOf(name), { ...NAMED, monitors: '[fd00::1]:3300' });
    assert.equal(displayName(name), 'vms/team/db');
  }
});

test('text in one Ceph setting cannot inject another setting', () => {
  const text = fc.string({ unit: fc.constantFrom(':', '\\', '=', 'conf=', 'a', '\n') });
  fc.assert(
    fc.property(text, text, text, (user, conf, monitors) => {
      const access = { user, conf, monitors };
      assert.deepEqual(cephImageOf(formatRbdName('vms/team/db', access)), { ...NAMED, ...access });
    }),
  );
});

test('other disk names and arbitrary JSON are not parsed as Ceph images', () => {
  for (const name of ['/dev/rbd0', 'nbd://server/db', 'json:{'])
    assert.equal(cephImageOf(name), null);
  fc.assert(fc.property(fc.json(), (text) => cephImageOf(`json:{"file":${text}}`) === null));
});
