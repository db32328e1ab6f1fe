/** What `node.elect` promises, on real and on simulated nodes. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { Documents, ElectOptions, Term } from '../../../src/api.ts';
import { until } from '../../util/until.ts';
import type { EmbedderCase } from './cluster.ts';
import { faultsOf, probe } from './probe-actor.ts';

const PATIENT = { timeoutMs: 60_000 };
/** Longer than `until` waits, so that no term ends by itself. */
const LONG = { ttlMs: 3_600_000 };
const LOST = { code: 'ERR_DWCP_LEASE_LOST' };

function notes(node: DwcpNode): Documents<string> {
  return node.documents('notes', { parse: String });
}

/** `terms` grows with each term that the node wins. */
function runForElection(
  node: DwcpNode,
  options: ElectOptions,
): { terms: Term[]; ended: Promise<void> } {
  const terms: Term[] = [];
  return { terms, ended: node.elect('job', options, (term) => void terms.push(term)) };
}

export const electionCases: readonly EmbedderCase[] = [
  {
    name: 'a lease passes to another host on abort and on stop, and holderOf messages and ifHeld writes follow it',
    actors: () => [probe],
    async run(cluster) {
      const [a, b, c] = [cluster.node('host-0'), cluster.node('host-1'), cluster.node('host-2')];
      const holder = async () =>
        (await c.actor(probe, { holderOf: 'job' }).ask({ verb: 'echo' }, PATIENT)).host;
      const early = holder();
      const leaving = new AbortController();
      const first = runForElection(a, { ...LONG, signal: leaving.signal });
      const one = await until(() => first.terms[0]);
      // A stop gives up on the release if the machine stalls, and then this lease must expire.
      const second = runForElection(b, { ttlMs: 30_000 });
      assert.equal(await early, a.id);
      const guard = { ...PATIENT, ifHeld: { ...one.lease } };
      const revision = await notes(c).put('x', 'one', { ...guard, ifRevision: 0 });
      await assert.rejects(notes(a).put('x', '', { ...guard, ifRevision: 0 }), {
        code: 'ERR_DWCP_CONFLICT',
      });
      assert.equal(second.terms.length, 0);

      leaving.abort();
      assert.equal(one.signal.reason.code, LOST.code);
      assert.equal(await holder(), b.id);
      // Until the log has the release, the lease still guards the callback's last writes.
      await assert.rejects(notes(a).put('x', '', { ifHeld: one.lease }), LOST);
      await first.ended;
      const two = second.terms[0] ?? assert.fail('a message came before the term');
      assert.ok(two.lease.token > one.lease.token);
      await assert.rejects(notes(c).delete('x', { ...guard, ifRevision: revision }), LOST);
      assert.equal((await notes(a).get('x', PATIENT))?.value, 'one');

      const third = runForElection(c, LONG);
      await cluster.stop('host-1');
      await second.ended;
      assert.equal(two.signal.reason.code, 'ERR_DWCP_CLOSED');
      await until(() => third.terms[0]);
      await b.elect('job', {}, () => assert.fail('a stopped node won'));
    },
  },
  {
    name: 'a partitioned lease holder steps down before the next term starts, and its late write is refused',
    async run(cluster) {
      const [a, b] = [cluster.node('host-0'), cluster.node('host-1')];
      const first = runForElection(a, { ttlMs: 2000 });
      await until(() => first.terms.at(-1)?.signal.aborted === false);
      const { lease } = first.terms.at(-1) ?? assert.fail();
      cluster.isolate('host-0');
      const late = assert.rejects(notes(a).put('x', 'late', { ...PATIENT, ifHeld: lease }), LOST);
      const overlapped = await new Promise((resolve) => {
        void b.elect('job', LONG, () => resolve(first.terms.some(({ signal }) => !signal.aborted)));
      });
      assert.equal(overlapped, false);
      cluster.heal();
      await late;
      assert.equal(await notes(b).get('x', PATIENT), null);
    },
  },
];

/** These depend on no link and on no real clock, so simulated nodes suffice. */
export const candidacyCases: readonly EmbedderCase[] = [
  {
    name: 'an elect callback that throws is reported as a fault and runs again, but losing the lease is not a fault',
    async run(cluster) {
      const node = cluster.node('host-0');
      const faults = faultsOf(node);
      const terms: Term[] = [];
      const leaving = new AbortController();
      const ended = node.elect('job', { ...LONG, signal: leaving.signal }, async (term) => {
        if (terms.push(term) === 1) throw new Error('planted');
        await once(new EventTarget(), 'never', { signal: term.signal });
      });
      await until(() => terms.length === 2);
      assert.deepEqual(
        terms.map(({ signal }) => signal.aborted),
        [true, false],
      );
      leaving.abort();
      await ended;
      assert.deepEqual(
        faults.map(({ code, message }) => `${code} ${message}`),
        ['ERR_DWCP_HANDLER_FAILED the holder of "job" threw: planted'],
      );
    },
  },
  {
    name: 'a new elect call waits for the previous callback to return, but stopping the node does not wait',
    async run(cluster) {
      const node = cluster.node('host-0');
      const leaving = new AbortController();
      const finishers: (() => void)[] = [];
      const hang = () => new Promise<void>((resolve) => finishers.push(resolve));
      void node.elect('job', { ...LONG, signal: leaving.signal }, hang);
      await until(() => finishers.length === 1);
      leaving.abort();
      const ended = node.elect('job', LONG, hang);
      await until(() => node.warnings().some((text) => text.includes('has not returned')));
      await notes(node).list(PATIENT);
      assert.equal(finishers.length, 1);
      finishers[0]?.();
      await until(() => finishers.length === 2);
      const next = runForElection(cluster.node('host-1'), LONG);
      await cluster.stop('host-0');
      await ended;
      await until(() => next.terms[0]);
    },
  },
  {
    name: 'acquiring a lease does not wait behind a full queue of document calls',
    async run(cluster) {
      const node = cluster.node('host-0');
      let written = 0;
      const flood = Array.from({ length: 4096 }, async () => {
        await notes(node).put('x', '', PATIENT);
        written += 1;
      });
      const writtenBefore = new Promise<number>((resolve) => {
        void node.elect('job', LONG, () => resolve(written));
      });
      await assert.rejects(notes(node).get('x'), { code: 'ERR_DWCP_LIMIT' });
      assert.ok((await writtenBefore) < 1024);
      await Promise.all(flood);
    },
  },
  {
    name: 'elect throws on invalid arguments and beyond the limit of 256 elections',
    async run(cluster) {
      const node = cluster.node('host-0');
      const usage = { code: 'ERR_DWCP_USAGE' };
      const idle = () => {};
      for (const options of [{ ttlMs: 99 }, { ttlMs: Infinity }, { ttl: 1 }, { signal: 1 }, idle]) {
        assert.throws(() => node.elect('job', options as never, idle), usage);
      }
      assert.throws(() => node.elect('a/b', {}, idle), usage);
      assert.throws(() => node.elect('job', {}, null as never), usage);
      await node.elect('job', { signal: AbortSignal.abort() }, () => assert.fail());
      const foreign = { name: 'job', token: 1, cluster: 'ab'.repeat(16) };
      await assert.rejects(notes(node).put('x', '', { ifHeld: foreign }), LOST);
      for (const ifHeld of [null, 'job', { ...foreign, token: -1 }]) {
        await assert.rejects(notes(node).put('x', '', { ifHeld } as never), usage);
      }
      let terms = 0;
      for (let at = 0; at < 256; at += 1) void node.elect(`${at}`, LONG, () => (terms += 1));
      assert.throws(() => node.elect('0', {}, idle), usage);
      assert.throws(() => node.elect('job', {}, idle), { code: 'ERR_DWCP_LIMIT' });
      await until(() => terms === 256);
    },
  },
];
