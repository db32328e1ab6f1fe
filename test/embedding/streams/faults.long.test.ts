/** Every simulated host sends streams beside a migration, under drawn faults. */
import assert from 'node:assert/strict';
import { pipeline } from 'node:stream/promises';
import { test } from 'node:test';
import { checkContent, content } from '../../../bench/embedding/stream-content.ts';
import { type ClusterOptions, drawPlan, simulateCluster } from '../../../sim/index.ts';
import type { FaultKind } from '../../../sim/world/fault-plan.ts';
import { DwcpError } from '../../../src/index.ts';

const SEEDS = Number(process.env['DWCP_STREAM_SEEDS'] ?? 6);
const CHAOS_US = 4_000_000;
const STREAMS_PER_AGENT = 6;
const NETWORK_FAULTS: FaultKind[] = ['partition', 'reset', 'loss', 'clog', 'damage', 'pause'];

interface Tally {
  finished: number;
  failed: number;
}

/** Each stream has a size of its own, which identifies it at the reader. */
function streaming(seed: number, kinds: readonly FaultKind[], tally: Tally): ClusterOptions {
  const sent = new Set<number>();
  const read = new Set<number>();
  const done = new WeakSet<object>();
  const agent: ClusterOptions['agent'] = async (node, { random, sleep }) => {
    node.streams.accept('data', async ({ stream }) => {
      const sizeBytes = await checkContent(stream, () => random() < 0.3 && sleep(100));
      assert.ok(sent.has(sizeBytes), `a stream ended after ${sizeBytes} bytes`);
      assert.ok(!read.has(sizeBytes), 'a stream arrived twice');
      read.add(sizeBytes);
    });
    const to = `host-${(Number(node.id.slice(-1)) + 1) % 3}`;
    if (node.id === 'host-0') node.migrate('vm', { to }).done.catch(() => {});
    await sleep(10);
    for (let count = 0; count < STREAMS_PER_AGENT; count += 1) {
      const sizeBytes = 1_000 * Math.floor(700 * random()) + sent.size;
      sent.add(sizeBytes);
      try {
        const writer = await node.streams.open(to, 'data', { timeoutMs: 600_000 });
        await pipeline(content(sizeBytes), writer);
        assert.ok(read.has(sizeBytes), 'a stream finished before it was read');
        tally.finished += 1;
      } catch (error) {
        // Only a crash may fail a stream. A host that has just restarted has no handler yet.
        const codes = ['ERR_DWCP_PEER_UNREACHABLE', 'ERR_DWCP_NO_HANDLER'];
        const isExpected = error instanceof DwcpError && codes.includes(error.code);
        if (!isExpected || !kinds.includes('crash')) throw error;
        tally.failed += 1;
      }
    }
    done.add(node);
  };
  return {
    hosts: 3,
    seed,
    plan: drawPlan(seed, { hosts: 3, clients: 0, durationUs: CHAOS_US, kinds }),
    guests: { 'host-0': ['vm'] },
    timing: { progressUs: 120_000_000 },
    agent,
    settled: (nodes) => nodes.length === 3 && nodes.every((node) => done.has(node)),
  };
}

async function runSeeds(kinds: readonly FaultKind[]): Promise<Tally> {
  const tally = { finished: 0, failed: 0 };
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const { violation } = await simulateCluster(streaming(seed, kinds, tally));
    assert.equal(violation, null, `seed ${seed}: ${JSON.stringify(violation)}`);
  }
  return tally;
}

test('partitions, packet loss, corruption and pauses neither fail a stream nor alter its data', async () => {
  assert.equal((await runSeeds(NETWORK_FAULTS)).finished, SEEDS * 3 * STREAMS_PER_AGENT);
});

test('a host crash fails a stream with an error, and never ends it as if it were complete', async () => {
  const { finished, failed } = await runSeeds(['crash', 'reset', 'pause']);
  assert.ok(finished > 0 && failed > 0, `${finished} streams finished and ${failed} failed`);
});

test('a simulation with streams produces the same trace for the same seed', async () => {
  const run = () => simulateCluster(streaming(1, ['crash', 'reset'], { finished: 0, failed: 0 }));
  assert.equal((await run()).traceHash, (await run()).traceHash);
});
