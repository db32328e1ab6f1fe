import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Snapshot } from '../../../src/ports/libvirt/daemon.ts';
import { checkDomainXml } from '../../../src/protocols/libvirt/allow/check.ts';
import {
  checkSnapshotSurvivesCopy,
  validateSnapshot,
} from '../../../src/protocols/libvirt/snapshots.ts';

const ID = { name: 'vm', uuid: '11111111-2222-4333-8444-555555555555' };
const snapshot = (parts: string, name = 'monday'): Snapshot => ({
  kind: 'snapshot',
  name,
  xml: `<domainsnapshot><name>${name}</name>${parts}</domainsnapshot>`,
  isCurrent: true,
});
const accept = (told: unknown): Snapshot =>
  validateSnapshot(told, ID, (domain) =>
    checkDomainXml(domain, ID, { paths: ['/srv'], networks: [] }),
  );

test("every file and domain in a peer's snapshot must pass the allow list", () => {
  const partsWith = (file: string): readonly string[] => {
    const disk = `<disk name='vda' type='file'><source file='${file}'/></disk>`;
    const domain = `<name>vm</name><uuid>${ID.uuid}</uuid><devices>${disk}</devices>`;
    return [
      `<memory snapshot='external' file='${file}'/>`,
      ...['disks', 'revertDisks'].map((tag) => `<${tag}>${disk}</${tag}>`),
      ...['domain', 'inactiveDomain'].map((tag) => `<${tag}>${domain}</${tag}>`),
    ];
  };
  assert.equal(accept(snapshot(partsWith('/srv/a').join(''))).name, 'monday');
  for (const part of partsWith('/private/a'))
    assert.throws(() => accept(snapshot(part)), /in its snapshot "monday".*\/private\/a/);
  for (const told of [null, snapshot('', '../a'), snapshot('<unknown/>'), snapshot('<domain/>')])
    assert.throws(() => accept(told), { code: 'ERR_DWCP_PROTOCOL' });
});

test('a disk that is part of a snapshot is not copied', () => {
  const taken = snapshot(
    `<disks><disk name='vda' snapshot='internal'/><disk name='vdb' snapshot='no'/></disks>`,
  );
  checkSnapshotSurvivesCopy(taken, ['vdb']);
  assert.throws(() => checkSnapshotSurvivesCopy(taken, ['vda']), /"monday" would be lost/);
});
