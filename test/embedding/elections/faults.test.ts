/** Elections on simulated hosts that are cut off, paused and restarted, and whose clocks go wrong. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { calmPlan, type Fault, simulateCluster } from '../../../sim/index.ts';
import type { DwcpError, Term } from '../../../src/index.ts';

const SECOND_US = 1_000_000;

function during(fromSeconds: number, seconds: number): Pick<Fault, 'atUs' | 'forUs'> {
  return { atUs: fromSeconds * SECOND_US, forUs: seconds * SECOND_US };
}

/** Every holder ticks, and writes its token at each tick. host-0 has the first term. */
async function runHolders(faults: readonly Fault[]) {
  const terms: (Term & { readonly host: string })[] = [];
  const [ticks, written, refused]: [number[], number[], number[]] = [[], [], []];
  let open = 0;
  let isOver = false;
  const { violation } = await simulateCluster({
    seed: 1,
    hosts: 3,
    plan: { ...calmPlan, faults },
    agent: async (node, { sleep }) => {
      const tokens = node.documents('tokens', { parse: Number });
      if (node.id === 'host-2') tokens.changes$.subscribe(({ value }) => written.push(value ?? 0));
      if (node.id !== 'host-0') await sleep(500);
      void node.elect('job', { ttlMs: 2000 }, ({ signal, lease }) => {
        terms.push({ host: node.id, signal, lease });
        const ticking = setInterval(async () => {
          if (isOver) return;
          ticks.push(lease.token);
          open += 1;
          await tokens
            .put('last', lease.token, { ifHeld: lease, timeoutMs: 60_000 })
            .catch(({ code }: DwcpError) => {
              assert.equal(code, 'ERR_DWCP_LEASE_LOST');
              refused.push(lease.token);
            });
          open -= 1;
        }, 200);
        signal.addEventListener('abort', () => clearInterval(ticking));
      });
    },
    settled: () => {
      isOver = true;
      return open === 0 || faults.some(({ kind }) => kind === 'crash');
    },
  });
  assert.equal(violation, null);
  return { terms, ticks, written, refused };
}

function isSorted(tokens: readonly number[]): boolean {
  return tokens.every((token, at) => token >= (tokens[at - 1] ?? 0));
}

test("a former lease holder's late write is refused, even if its clock runs far too slow", async () => {
  const { terms, ticks, written, refused } = await runHolders([
    { kind: 'clock', host: 0, driftPpm: -800_000, jumpUs: -3600 * SECOND_US, ...during(1, 12) },
    { kind: 'partition', side: [0], oneWay: false, ...during(2, 6) },
    { kind: 'pause', host: 1, ...during(10, 4) },
    { kind: 'partition', side: [2], oneWay: false, ...during(16, 5) },
  ]);
  assert.ok(!isSorted(ticks), 'two hosts took themselves for the holder');
  assert.ok(isSorted(written), 'a write of an earlier term landed in a later one');
  assert.ok(new Set(written).size >= 2 && refused.includes(terms[0]?.lease.token ?? 0));
});

for (const kind of ['pause', 'suspend'] as const) {
  test(`after a ${kind} of its host, a lease holder's term ends before its timers run`, async () => {
    const { terms, ticks } = await runHolders([{ kind, host: 0, ...during(2, 6) }]);
    assert.deepEqual([terms[0]?.host, new Set(ticks).size], ['host-0', 2]);
    assert.ok(isSorted(ticks));
  });
}

test('a lease holder that restarts within the TTL does not resume its old term', async () => {
  const { terms, ticks } = await runHolders([{ kind: 'crash', host: 0, ...during(1, 0.1) }]);
  assert.deepEqual([terms.length, new Set(ticks).size, isSorted(ticks)], [2, 2, true]);
});

test('a switch to PBFT ends the lease term with a fault, and a switch back to Raft starts a new term', async () => {
  const terms: Term[] = [];
  const faults: string[] = [];
  const { violation } = await simulateCluster({
    seed: 1,
    hosts: 4,
    plan: calmPlan,
    agent: async (node, { sleep }) => {
      if (node.id === 'host-0') {
        node.events$.subscribe((event) => event.type === 'fault' && faults.push(event.error.code));
        void node.elect('job', { ttlMs: 3000 }, (term) => void terms.push(term));
        await sleep(500);
        await node.changeGroup({ type: 'consensus', engine: 'pbft' });
        await sleep(200);
        assert.equal(terms[0]?.signal.aborted, true);
        assert.throws(() => node.elect('other', {}, () => {}), {
          message: /under consensus "pbft"/,
        });
      }
      await sleep(6000);
      // All but the last of these calls report that more voters must consent.
      await node.changeGroup({ type: 'consensus', engine: 'raft' }).catch(() => {});
    },
    settled: () => terms.length === 2,
  });
  assert.equal(violation, null);
  assert.deepEqual(faults, ['ERR_DWCP_UNSUPPORTED']);
});
