import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TraceExporter } from '../../../src/agent/telemetry/otlp.ts';
import { MigrationSpans } from '../../../src/agent/telemetry/spans.ts';
import type { MigrationStatus } from '../../../src/api.ts';
import { FakeNode } from '../fake-node.ts';
import { STATUS } from '../samples.ts';

const MIGRATION = { ...STATUS, migrationId: '7f3a00000001', isWaiting: false };

function spansOf(side: MigrationStatus['side'], changes: readonly Partial<MigrationStatus>[]) {
  const spans = new MigrationSpans();
  return changes.flatMap((change, nowMs) =>
    spans.recordStatus({ ...MIGRATION, side, ...change }, nowMs),
  );
}

test('the source and the destination of a migration share one trace, with a span for each pre-copy round', () => {
  const end = { phase: 'completed' } as const;
  const source = spansOf('source', [{ round: 1 }, { round: 1 }, { round: 2 }, end, end]);
  const times = source.map(({ name, startMs, endMs }) => `${name} ${startMs}-${endMs}`);
  assert.deepEqual(times, ['precopy round 1 0-2', 'precopy round 2 2-3', 'move 0-3']);
  const root = source.pop();
  for (const { traceId, parentSpanId } of [...source, ...spansOf('destination', [end])]) {
    assert.deepEqual([traceId, parentSpanId], [root?.traceId, root?.spanId]);
  }
});

test('spans are buffered up to a limit while the collector is unavailable, and delivered once', async (t) => {
  const statuses = [503, 200];
  const bodies: string[] = [];
  t.mock.method(globalThis, 'fetch', async (url: URL, { body }: { body: string }) => {
    assert.equal(url.pathname, '/v1/traces');
    bodies.push(body);
    return new Response('{}', { status: statuses.shift() ?? 500 });
  });
  const node = new FakeNode();
  const traces = new TraceExporter(node, 'http://collector.invalid');
  for (let id = 1; id <= 2100; id += 1) {
    node.events$.next({
      type: 'migration',
      status: { ...MIGRATION, migrationId: `${id}`, phase: 'failed' },
    });
  }
  await traces.flush();
  await traces.flush();
  await traces.close();
  assert.equal(bodies.length, 2);
  const { spans } = JSON.parse(bodies[1] ?? '').resourceSpans[0].scopeSpans[0];
  assert.deepEqual([spans.length, spans[0].status.code], [2048, 2]);
  assert.match(`${spans[0].traceId} ${spans[0].startTimeUnixNano}`, /^[0-9a-f]{32} \d{19}$/);
});
