/** `node.recovery` saves the embedder's documents, and adds those that the cluster lacks. */
import assert from 'node:assert/strict';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { DocumentChange, Documents } from '../../../src/api.ts';
import { until } from '../../util/until.ts';
import type { EmbedderCase } from './cluster.ts';

const PATIENT = { timeoutMs: 120_000 };

function notes(node: DwcpNode): Documents<unknown> {
  return node.documents('notes', { parse: (value) => value });
}

export const backupCases: readonly EmbedderCase[] = [
  {
    name: 'a restore adds missing documents with new revisions, and changes no others',
    async run(cluster) {
      const [a, b] = [cluster.node('host-0'), cluster.node('host-1')];
      const value = { z: ['é\ud800"', null], a: 1.5 };
      await notes(a).put('lost/one', value, PATIENT);
      await notes(a).put('changed', 'old', PATIENT);
      const { text, documents } = await b.recovery.backup();
      assert.deepEqual(documents, ['notes/changed', 'notes/lost/one']);
      await notes(a).delete('lost/one', PATIENT);
      const revision = await notes(a).put('changed', 'new', PATIENT);
      const seen: DocumentChange<unknown>[] = [];
      notes(a).changes$.subscribe((change) => seen.push(change));

      assert.deepEqual((await b.recovery.restore(text)).documents, {
        restored: ['notes/lost/one'],
        kept: ['notes/changed'],
      });
      assert.deepEqual((await a.recovery.restore(text)).documents?.kept, documents);
      const [changed, lost] = await notes(a).list(PATIENT);
      assert.deepEqual(changed, { name: 'changed', value: 'new', revision });
      assert.ok(lost !== undefined && lost.revision > revision);
      assert.deepEqual(lost.value, value);
      assert.deepEqual(seen, [lost]);
    },
  },
  {
    name: 'only one of two concurrent restores writes a missing document',
    async run(cluster) {
      const [a, b] = [cluster.node('host-0'), cluster.node('host-1')];
      await notes(a).put('x', null, PATIENT);
      const { text } = await a.recovery.backup();
      await notes(a).delete('x', PATIENT);
      const reports = await Promise.all([a, b].map(({ recovery }) => recovery.restore(text)));
      assert.deepEqual(
        reports.flatMap(({ documents }) => documents?.restored),
        ['notes/x'],
      );
    },
  },
  {
    name: 'a backup has a documents section only if documents exist, and includes them even without a quorum',
    async run(cluster) {
      const node = cluster.node('host-0');
      await notes(node).list(PATIENT);
      const { text, ...rest } = await node.recovery.backup();
      assert.deepEqual(Object.keys(rest), ['vms', 'isCurrent']);
      assert.doesNotMatch(text, /documents/);
      assert.deepEqual(await node.recovery.restore(text), { restored: [], kept: [] });

      await notes(node).put('x', 1, PATIENT);
      cluster.isolate('host-0');
      await until(() => node.group().leader === null);
      const { documents, isCurrent } = await node.recovery.backup();
      assert.deepEqual([documents, isCurrent], [['notes/x'], false]);
      cluster.heal();
    },
  },
];
