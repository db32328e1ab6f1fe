/** Backups with documents at the limits: full quotas through the command line, and PBFT. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import type { SavedDocument } from '../../src/actors/recovery/saved-documents.ts';
import type { SavedVm } from '../../src/actors/recovery/saved-vm.ts';
import type { DwcpError } from '../../src/index.ts';
import { Fleet } from '../integration/fleet.ts';
import { clientOf, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';
import { decodeBackup, encodeBackup } from './backup-text.ts';
import { dwcp } from './command-line.ts';

const PATIENT = { timeoutMs: 120_000 };
const SPEC = { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: 0 } as const;
const VM = { vm: 'vm1', definition: { spec: SPEC, images: null, autostart: false }, rules: null };

/** Nearly the whole quota of definitions. */
const LARGE_DOMAINS = 512;

function largeDomain(at: number): SavedVm {
  const xml = `<domain><!--${'ü'.repeat(65_000)}--></domain>`;
  const spec = { uuid: randomUUID(), xml, sharedDisks: [], host: 'a', epoch: 0, isSaved: false };
  const definition = { spec: { kind: 'libvirt', ...spec }, images: null } as const;
  return { vm: `domain-${at}`, definition, rules: null };
}

function documentsOf(length: number, value: string, suffix = ''): SavedDocument[] {
  const json = JSON.stringify(value);
  return Array.from({ length }, (_, at) => ({ collection: 'n', name: 1000 + at + suffix, json }));
}

function backupOf(documents: readonly SavedDocument[], vms: readonly SavedVm[] = [VM]): string {
  return encodeBackup({ cluster: 'lost', takenAtMs: 1, vms, documents });
}

it('a cluster with both document quotas full is backed up, and its documents are restored in another cluster', async (t) => {
  const options = { settings: { group: { electionMs: 1000 } }, nodes: ['a'] };
  const old = await startCluster(options);
  t.after(() => old.stop());
  const client = clientOf(old, 'a');
  const file = join(old.directory, 'backup.json');
  // 8,192 times 512 bytes, of the characters that grow most when they are escaped.
  const documents = documentsOf(8192, `x${'"'.repeat(126)}`, '\x01'.repeat(251));
  writeFileSync(file, backupOf(documents, []));
  assert.equal(await dwcp(old, 'a', 'restore', file), '0 restored 0 VMs and 8192 documents\n');
  const oneMore = backupOf(documentsOf(1, ''), []);
  await assert.rejects(client.recovery({ type: 'restore', text: oneMore }), {
    code: 'ERR_DWCP_LIMIT',
  });
  const large = Array.from({ length: LARGE_DOMAINS }, (_, at) => largeDomain(at));
  await client.recovery({ type: 'restore', text: backupOf([], large) });
  const args = Array.from({ length: 4 }, () => ['-name', '\\'.repeat(1950)]).flat();
  const spec = { kind: 'qemu', args, sharedDisks: [], localDisks: [] } as const;
  let vms = LARGE_DOMAINS;
  await assert.rejects(async () => {
    for (; ; vms += 1) await client.defineVm(`vm-${vms}`, spec);
  }, /limit of VM definitions and rules, 64 MiB/);
  assert.match(await dwcp(old, 'a', 'backup', file), /^0 saved 5\d\d VMs and 8192 documents/);

  const cluster = await startCluster(options);
  t.after(() => cluster.stop());
  assert.match(await dwcp(cluster, 'a', 'restore', file), RegExp(`^0 restored ${vms} VMs and`));
  assert.match(await dwcp(cluster, 'a', 'backup', file), RegExp(`^0 saved ${vms} VMs and`));
  assert.deepEqual(decodeBackup(readFileSync(file, 'utf8')).documents, documents);
  assert.match(await dwcp(cluster, 'a', 'restore', file), /^0 .*\nleft 8192 documents unchanged/s);

  writeFileSync(
    file,
    backupOf(documents.slice(0, 1), JSON.parse(readFileSync(file, 'utf8')).content.vms),
  );
  const report = JSON.parse((await dwcp(cluster, 'a', 'restore', file, '--json')).slice(2));
  assert.deepEqual(report.documents, { restored: [], kept: [`n/${documents[0]?.name}`] });
});

it("under PBFT, a restore larger than one voter's limit of pending proposals succeeds if voters take turns", async (t) => {
  const hosts = ['a', 'b', 'c', 'd'];
  const fleet = new Fleet(hosts, hosts);
  t.after(() => fleet.end());
  for (const host of hosts) await fleet.start(host);
  const nodes = [...fleet.nodes.values()];
  const [a, b] = [fleet.node('a'), fleet.node('b')];
  const stored = a.documents('n', { parse: String });
  await stored.list(PATIENT);
  await until(() => nodes.every((node) => node.peers().every((peer) => peer.connected)));
  await a.changeGroup({ type: 'consensus', engine: 'pbft' });
  await until(() => nodes.every((node) => node.group().consensus?.engine === 'pbft'));

  const value = 'x'.repeat(65_534);
  const text = backupOf(documentsOf(8, value));
  const unconfirmed = { code: 'ERR_DWCP_CONSENT', message: /lacks 8 of 8 documents/ };
  await assert.rejects(a.recovery.restore(text), unconfirmed);
  assert.deepEqual(await stored.list(PATIENT), []);
  for (let turn = 0, isDone = false; !isDone; turn += 1) {
    assert.ok(turn < 8, 'every turn restores a document');
    isDone = await (turn % 2 === 0 ? b : a).recovery.restore(text).then(
      () => true,
      (error: DwcpError) => (error.code === unconfirmed.code ? false : Promise.reject(error)),
    );
  }
  const values = (await stored.list(PATIENT)).map((each) => each.value);
  assert.deepEqual(values, Array(8).fill(value));
  assert.deepEqual((await a.recovery.backup()).vms, ['vm1']);
});
