/** What `node.documents` promises, on real and on simulated nodes. */
import assert from 'node:assert/strict';
import type { DocumentChange, Documents } from '../../../src/api.ts';
import { until, untilEqual } from '../../util/until.ts';
import { type EmbedderCase, HOSTS, type Host, type TestCluster } from './cluster.ts';

/** Outlasts an election on a busy machine. */
const PATIENT = { timeoutMs: 60_000 };
const CONFLICT = { code: 'ERR_DWCP_CONFLICT' };

function notes(cluster: TestCluster, host: Host, name = 'notes'): Documents<unknown> {
  return cluster.node(host).documents(name, { parse: (value) => value });
}

function counts(cluster: TestCluster, host: Host): Documents<number> {
  const parse = (value: unknown): number => {
    if (typeof value !== 'number') throw new Error('not a number');
    return value;
  };
  return cluster.node(host).documents('notes', { parse });
}

function record<T>({ changes$ }: Documents<T>): DocumentChange<T>[] {
  const changes: DocumentChange<T>[] = [];
  changes$.subscribe((change) => changes.push(change));
  return changes;
}

function range(count: number): number[] {
  return Array.from({ length: count }, (_, at) => at);
}

export const documentCases: readonly EmbedderCase[] = [
  {
    name: 'a written document is immediately readable on another host, and a revision is never reused',
    async run(cluster) {
      const [here, there] = [notes(cluster, 'host-0'), notes(cluster, 'host-1')];
      assert.equal(await here.get('a'), null);
      const first = await here.put('a', { n: 1 }, { ifRevision: 0 });
      assert.deepEqual(await there.get('a'), { name: 'a', value: { n: 1 }, revision: first });
      await assert.rejects(there.put('a', 2, { ifRevision: 0 }), CONFLICT);
      const second = await there.put('a', { n: 1 }, { ifRevision: first });
      assert.ok(second > first, 'the same value gets a new revision');
      await assert.rejects(here.delete('a', { ifRevision: first }), CONFLICT);
      await here.delete('a', { ifRevision: second });
      await here.delete('a');
      assert.ok((await here.put('a', { n: 1 })) > second);
      await assert.rejects(there.put('a', 3, { ifRevision: first }), CONFLICT);
      assert.deepEqual(await notes(cluster, 'host-2', 'note').list(), []);
    },
  },
  {
    name: 'exactly one concurrent compare-and-set write succeeds, and all unconditional writes succeed',
    async run(cluster) {
      const racing = HOSTS.map((host) => notes(cluster, host).put('a', 'x', { ifRevision: 0 }));
      const codes = await Promise.all(
        racing.map((put) =>
          put.then(
            () => 'won',
            (error) => error.code,
          ),
        ),
      );
      assert.deepEqual(codes.sort(), [CONFLICT.code, CONFLICT.code, 'won']);
      const changes = record(notes(cluster, 'host-0'));
      const puts = HOSTS.map(async (host) => {
        return { name: 'b', value: host, revision: await notes(cluster, host).put('b', host) };
      });
      const written = (await Promise.all(puts)).sort((a, b) => a.revision - b.revision);
      assert.deepEqual(await notes(cluster, 'host-0').get('b'), written.at(-1));
      assert.deepEqual(
        changes.filter(({ name }) => name === 'b'),
        written,
      );
    },
  },
  {
    name: '1,000 concurrent writes are applied in order, and calls beyond the queue limit are refused',
    async run(cluster) {
      const documents = counts(cluster, 'host-1');
      const changes = record(documents);
      const revisions = await Promise.all(range(1000).map((at) => documents.put('a', at, PATIENT)));
      assert.deepEqual(
        changes,
        revisions.map((revision, value) => ({ name: 'a', value, revision })),
      );
      const reads = range(4096).map(() => documents.get('a', PATIENT));
      await assert.rejects(documents.put('a', -1), { code: 'ERR_DWCP_LIMIT' });
      assert.ok((await Promise.all(reads)).every((read) => read?.value === 999));
    },
  },
  {
    name: 'unusual document names and values round-trip unchanged, and values are copied',
    async run(cluster) {
      const documents = notes(cluster, 'host-0');
      const names = ['tenant/1', '__proto__', 'données 🙂', '\ufeff', ' ', '..', 'x'.repeat(255)];
      const value = JSON.parse('{"__proto__": [null, 1e300, "\\ud800\\u0000"], "": {}}');
      await Promise.all(names.map((name) => documents.put(name, value)));
      const listed = await notes(cluster, 'host-2').list();
      assert.deepEqual(
        listed.map((each) => [each.name, each.value]),
        names.sort().map((name) => [name, value]),
      );
      const mine = [1];
      const written = documents.put('a', mine);
      mine.push(2);
      await written;
      ((await documents.get('a'))?.value as number[]).push(3);
      assert.deepEqual((await documents.get('a'))?.value, [1]);
      await documents.put('a', null);
      assert.equal((await documents.get('a'))?.value, null);
    },
  },
  {
    name: 'invalid arguments to document calls are refused with their cause',
    async run(cluster) {
      const documents = counts(cluster, 'host-0');
      const calls: readonly (readonly [() => unknown, RegExp])[] = [
        [() => notes(cluster, 'host-0', 'a/b'), /name of a collection cannot be "a\/b"/],
        [() => cluster.node('host-0').documents('a', undefined as never), /"parse" .* is missing/],
        [() => documents.get(''), /name of a document cannot be ""/],
        [() => documents.get(7 as never), /name of a document cannot be 7/],
        [() => documents.delete('\ud800'), /name of a document/],
        [() => documents.put('é'.repeat(128), 1), /name of a document/],
        [() => documents.put('a', '1' as never), /"a" of "notes": not a number/],
        [() => documents.put('a', Number.NaN), /value is NaN/],
        [() => documents.put('a', 1, { ifRevision: -1 }), /ifRevision cannot be -1/],
        [() => documents.put('a', 1, { ifRevision: null as never }), /ifRevision cannot be null/],
        [() => documents.put('a', 1, { revision: 3 } as never), /unknown key "revision"/],
        [() => documents.put('a', 1, 3 as never), /options of a write cannot be 3/],
        [() => documents.list({ timeoutMs: Number.NaN }), /timeoutMs cannot be NaN/],
        [() => documents.list({ signal: {} as never }), /signal cannot be/],
      ];
      for (const [call, message] of calls) {
        await assert.rejects(async () => call(), { code: 'ERR_DWCP_USAGE', message });
      }
      const aborted = documents.put('a', 1, { signal: AbortSignal.abort() });
      await assert.rejects(aborted, { code: 'ERR_DWCP_CANCELLED' });
      assert.deepEqual(await documents.list(), []);
    },
  },
  {
    name: 'reading a document that the parse function rejects fails, and the document can be overwritten',
    async run(cluster) {
      const revision = await notes(cluster, 'host-0').put('a', 'text');
      const documents = counts(cluster, 'host-1');
      const message = new RegExp(`revision ${revision} of the document "a" .*not a number`);
      await assert.rejects(documents.get('a'), { code: 'ERR_DWCP_PROTOCOL', message });
      await assert.rejects(documents.list(), { code: 'ERR_DWCP_PROTOCOL', message });
      await assert.rejects(documents.put('a', 1, { ifRevision: 0 }), CONFLICT);
      await documents.put('a', 1);
      assert.equal((await documents.get('a'))?.value, 1);
    },
  },
  {
    name: 'changes$ reports a parse failure and a throwing subscriber as faults, and keeps emitting',
    async run(cluster) {
      const faults: string[] = [];
      cluster.node('host-0').events$.subscribe((event) => {
        if (event.type === 'fault') faults.push(event.error.code);
      });
      const values: unknown[] = [];
      counts(cluster, 'host-0').changes$.subscribe(({ value }) => {
        values.push(value);
        if (value === 1) throw new Error('planted');
      });
      for (const value of ['text', 1, 2]) await notes(cluster, 'host-0').put('a', value);
      assert.deepEqual(values, [1, 2]);
      assert.deepEqual(faults, ['ERR_DWCP_PROTOCOL', 'ERR_DWCP_HANDLER_FAILED']);
    },
  },
  {
    name: 'a write beyond the document quota is refused until a document is deleted',
    async run(cluster) {
      const documents = notes(cluster, 'host-0');
      const largest = 'x'.repeat(65_534);
      const tooLarge = { code: 'ERR_DWCP_LIMIT', message: /larger than 64/ };
      await assert.rejects(documents.put('a', `${largest}x`), tooLarge);
      await Promise.all(range(63).map((at) => documents.put(`${at}`, largest, PATIENT)));
      const other = notes(cluster, 'host-1', 'other');
      const full = { code: 'ERR_DWCP_LIMIT', message: /all collections together/ };
      await assert.rejects(other.put('a', largest, PATIENT), full);
      await documents.delete('0', PATIENT);
      await other.put('a', largest, PATIENT);
    },
  },
  {
    name: 'document calls on a partitioned host time out, and the host catches up when the partition heals',
    async run(cluster) {
      const [cut, other] = [counts(cluster, 'host-0'), counts(cluster, 'host-1')];
      await cut.put('a', 1);
      await cut.put('b', 1);
      const changes = record(cut);
      cluster.isolate('host-0');
      const revision = await other.put('a', 2, PATIENT);
      await other.delete('b', PATIENT);
      await assert.rejects(cut.get('a', { timeoutMs: 100 }), { code: 'ERR_DWCP_TIMEOUT' });
      const unknown = { code: 'ERR_DWCP_TIMEOUT', message: /outcome is unknown/ };
      await assert.rejects(cut.put('c', 1, { timeoutMs: 100 }), unknown);
      const waiting = cut.get('a', PATIENT);
      cluster.heal();
      assert.equal((await waiting)?.value, 2);
      assert.deepEqual(
        changes.filter(({ name }) => name !== 'c'),
        [
          { name: 'a', value: 2, revision },
          { name: 'b', value: null, revision: 0 },
        ],
      );
    },
  },
  {
    name: 'stopping a node fails pending calls and completes changes$, and documents survive a restart of all hosts',
    async run(cluster) {
      const before = counts(cluster, 'host-0');
      const revision = await before.put('a', 1);
      let completions = 0;
      before.changes$.subscribe({ complete: () => (completions += 1) });
      await cluster.stop('host-1');
      await cluster.stop('host-2');
      const pending = assert.rejects(before.get('a', PATIENT), { code: 'ERR_DWCP_CLOSED' });
      await cluster.stop('host-0');
      await pending;
      await until(() => completions === 1);
      before.changes$.subscribe({ complete: () => (completions += 1) });
      await untilEqual(() => completions, 2, 'a late subscriber is completed too');
      await assert.rejects(before.put('a', 2), { code: 'ERR_DWCP_CLOSED' });
      await Promise.all(HOSTS.map((host) => cluster.start(host)));
      const after = counts(cluster, 'host-0');
      assert.ok((await after.put('a', 2, { ...PATIENT, ifRevision: revision })) > revision);
    },
  },
];
