import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { pino } from 'pino';
import { LinkRates } from '../../src/actors/placement/link-rates.ts';
import { MigrationHistory } from '../../src/actors/placement/migration-history.ts';
import { NodeFlags } from '../../src/actors/rollout/flags.ts';
import { parseRolloutOrder, ROLLOUT_DOCUMENT_KIND } from '../../src/actors/rollout/schemas.ts';
import { NodeView } from '../../src/actors/view/view.ts';
import { watchFlagsFile } from '../../src/agent/rollout/flags-file.ts';
import type { FlagRule } from '../../src/ports/rollout.ts';
import { bucketOf } from '../../src/protocols/rollout/buckets.ts';
import { evaluateFlag } from '../../src/protocols/rollout/evaluation.ts';
import { applyOrder, DEFAULT_ROLLOUT_PARAMETERS } from '../../src/protocols/rollout/orders.ts';
import {
  type MigrationObservation,
  type Rollout,
  withMigrationObservations,
} from '../../src/protocols/rollout/rollout.ts';
import { evaluateStep } from '../../src/protocols/rollout/verdict.ts';
import { PendingCalls } from '../../src/util/pending-calls.ts';
import { seededRandomStream } from '../../src/util/seeded-stream.ts';

const flag = 'encoding-v3';

function started(): Rollout {
  const outcome = applyOrder(null, {
    order: { type: 'start', flag },
    operator: 'ann',
    hosts: ['a', 'b'],
  });
  assert.ok(outcome.ok && outcome.value);
  return outcome.value;
}

/** Builds migrations whose durations vary by 10% in either direction. */
function fakeMigrations(
  count: number,
  factor: number,
  failures = 0,
): readonly MigrationObservation[] {
  const random = seededRandomStream(1);
  return Array.from({ length: count }).flatMap((_, at) => {
    const ms = 900 + random.below(200);
    return [
      { id: `on${at}`, isOn: true, msPerGib: at < failures ? null : ms * factor },
      { id: `off${at}`, isOn: false, msPerGib: ms },
    ];
  });
}

test("raising a flag's percentage only adds hosts, and each host's bucket is stable", () => {
  const hosts = Array.from({ length: 2000 }, (_, at) => `host-${at}`);
  const on = (percent: number) =>
    hosts.filter((host) => evaluateFlag(flag, host, { percent }, null).value);
  const tenth = on(10);
  assert.ok(on(5).every((host) => tenth.includes(host)));
  assert.ok(Math.abs(tenth.length - 200) < 40);
  assert.deepEqual([on(0).length, on(100).length], [0, 2000]);
  assert.equal(bucketOf(flag, 'host-a'), 843_408_572);
});

test("a flag's enabled setting overrides its host lists, which override a roll-out, which overrides the percentage", () => {
  const value = (rule: FlagRule) =>
    evaluateFlag(flag, 'a', rule, { ...started(), phase: 'aborted' }).value;
  assert.equal(value({ enabled: false, allow: ['a'] }), false);
  assert.equal(value({ deny: ['a'], allow: ['a'] }), false);
  assert.equal(value({ allow: ['a'] }), true);
  assert.equal(value({ percent: 100 }), false);
});

test('a roll-out verdict needs more migrations the closer the result is to the tolerance', () => {
  for (const [count, factor, failures, outcome] of [
    [19, 9, 0, 'unclear'],
    [30, 1, 0, 'good'],
    [30, 1.12, 0, 'unclear'],
    [250, 1.12, 0, 'bad'],
    [250, 1.1, 0, 'unclear'],
    [30, 1, 1, 'unclear'],
    [30, 0.5, 6, 'bad'],
    [30, 1, 30, 'bad'],
  ] as const) {
    const verdict = evaluateStep(
      fakeMigrations(count, factor, failures),
      DEFAULT_ROLLOUT_PARAMETERS,
    );
    assert.equal(verdict.outcome, outcome, verdict.reason);
  }
});

test('a valid roll-out is read from the log completely, and an invalid one is rejected', () => {
  const rollout = withMigrationObservations(
    { ...started(), terms: { ...DEFAULT_ROLLOUT_PARAMETERS, tolerancePercent: 0 } },
    fakeMigrations(300, 1, 2),
  );
  assert.equal(rollout.moves.length, 500);
  assert.deepEqual(
    ROLLOUT_DOCUMENT_KIND.schema.parse(JSON.parse(JSON.stringify(rollout))),
    rollout,
  );
  assert.equal(ROLLOUT_DOCUMENT_KIND.schema.safeParse({ ...rollout, step: 2 }).success, false);
  assert.throws(
    () => parseRolloutOrder({ type: 'start', flag, terms: { steps: [50, 10] } }),
    /rise to 100/,
  );
});

test('a forecast is used only while the prediction flag is on', () => {
  const view = new NodeView();
  const rates = new LinkRates(view, new MigrationHistory());
  const forecast = { bytesPerSec: 7, by: 'ewma', within80: null, within90: null } as const;
  rates.forecasts = () => [{ peer: 'b', samples: 1, forecast }];
  assert.equal(rates.expectedBytesPerSec('b'), 7);
  view.flags.isOn = (name) => name !== 'prediction';
  assert.equal(rates.expectedBytesPerSec('b'), 0);
});

test('the flags file is reloaded, and an invalid file leaves the flags unchanged', (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] });
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-flags-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'flags.yaml');
  const flags = new NodeFlags('a').createFacade(new PendingCalls());
  const complaints: string[] = [];
  const follow = () =>
    watchFlagsFile(file, flags, pino({}, { write: (line) => complaints.push(line) }));
  assert.throws(follow, { code: 'ERR_DWCP_CONFIG' });
  writeFileSync(file, '');
  t.after(follow());
  const texts = ['encoding-v3: { deny: [a] }', '', 'encoding-v4: {}', '{', '{', '# no rules'];
  const values = texts.map((text) => {
    writeFileSync(file, text);
    t.mock.timers.tick(1000);
    return flags.list()[0]?.value;
  });
  assert.deepEqual(values, [false, false, false, false, false, true]);
  assert.equal(complaints.length, 3);
});
