import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Registry } from 'prom-client';
import { countAnomalies } from '../../../src/agent/telemetry/anomalies.ts';
import { Baseline } from '../../../src/agent/telemetry/baseline.ts';
import { seededRandomStream } from '../../../src/util/seeded-stream.ts';
import { FakeNode } from '../fake-node.ts';
import { RECEIPT, STATUS } from '../samples.ts';

test('threefold outliers in 20% noise are detected with at least 95% precision and 85% recall', (t) => {
  const random = seededRandomStream(1);
  const uniform = (): number => (random.below(1e6) + 1) / 1e6;
  const normal = (): number =>
    Math.sqrt(-2 * Math.log(uniform())) * Math.cos(2 * Math.PI * uniform());
  const baseline = new Baseline();
  const values = Array.from({ length: 5000 }, () => {
    const factor = [3, 1 / 3][random.below(40)] ?? 1;
    return {
      isFault: factor !== 1,
      isFound: baseline.add(1000 * factor * Math.exp(0.2 * normal())) !== null,
    };
  });
  const hits = values.filter(({ isFault, isFound }) => isFault && isFound).length;
  const precision = hits / values.filter(({ isFound }) => isFound).length;
  const recall = hits / values.filter(({ isFault }) => isFault).length;
  t.diagnostic(`precision ${precision.toFixed(2)}, recall ${recall.toFixed(2)}`);
  assert.ok(precision >= 0.95 && recall >= 0.85);
});

test('a long downtime and a slowed link are counted as anomalies, and an idle link is not', async (t) => {
  const node = new FakeNode();
  const registry = new Registry();
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  countAnomalies(registry, node);
  const migrate = (bytesPerSec: number, stoppedMs: number): void => {
    nowMs += 60_000;
    for (let second = 0; second <= 5; second += 1) {
      nowMs += 1000;
      node.peerList = node.peerList.map((peer) => ({
        ...peer,
        wireBytesSent: peer.wireBytesSent + bytesPerSec,
      }));
      node.events$.next({ type: 'migration', status: STATUS });
    }
    node.events$.next({
      type: 'migration',
      status: { ...STATUS, receipt: { ...RECEIPT, stoppedMs } },
    });
  };
  for (let count = 0; count < 20; count += 1) migrate(1e8, 30);
  migrate(1e7, 300);
  const counted = (await registry.metrics()).match(/signal=.* [1-9]\d*$/gm);
  assert.deepEqual(counted, [
    'signal="link_bytes_per_second",direction="worse"} 1',
    'signal="stopped_ms",direction="worse"} 1',
  ]);
});
