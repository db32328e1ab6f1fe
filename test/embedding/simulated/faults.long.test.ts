/** `simulateCluster` as an embedder uses it: under drawn faults, fast-check and `dwcp sim`. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import {
  arbitraries,
  drawPlan,
  shrinkCluster,
  simulateCluster,
  writeReplay,
} from '../../../sim/index.ts';
import { knownFaultKinds } from '../../../sim/world/fault-plan.ts';
import { fc } from '../../util/fast-check.ts';
import { balancing, planOf, scenario } from './agents.ts';

const SHAPE = { hosts: 3, clients: 0, durationUs: 3_000_000 };
const DWCP = fileURLToPath(new URL('../../../../bin/dwcp.js', import.meta.url));

test('a correct agent passes under every kind of fault', async () => {
  for (let seed = 1; seed <= 12; seed += 1) {
    const plan = drawPlan(seed, { ...SHAPE, kinds: knownFaultKinds });
    const { violation } = await simulateCluster({ ...balancing, seed, plan });
    assert.equal(violation, null, `seed ${seed}`);
  }
});

test('fast-check finds a deliberate bug and shrinks the fault plan', async () => {
  const plans = arbitraries.faultPlan(SHAPE);
  const property = fc.asyncProperty(
    plans,
    async (plan) => (await simulateCluster({ ...scenario, seed: 1, plan })).ok,
  );
  const { counterexample, numShrinks } = await fc.check(property, { seed: 1 });
  assert.ok(counterexample !== null && numShrinks > 0);
  assert.ok(counterexample[0].faults.length <= 3, JSON.stringify(counterexample));
});

/** Only the crash matters: it keeps the destination away while the first VM should move. */
const FAILING = {
  ...scenario,
  seed: 1,
  plan: planOf(
    { kind: 'disk-stall', host: 2, atUs: 0, forUs: 1_000 },
    { kind: 'crash', host: 1, atUs: 100_000, forUs: 2_000_000 },
    { kind: 'pause', host: 2, atUs: 200_000, forUs: 1_000 },
  ),
};

test('shrinkCluster keeps only the fault that causes the failure', async () => {
  const shrunk = await shrinkCluster(FAILING, { maxMs: 600_000, maxRuns: 20 });
  assert.deepEqual(
    shrunk?.configuration.plan.faults.map(({ kind }) => kind),
    ['crash'],
  );
  assert.equal(await shrinkCluster({ ...FAILING, ...balancing }), null);
});

test('dwcp sim replays, shrinks and visualizes a failing run in another process', async (context) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-replay-'));
  context.after(() => rmSync(directory, { recursive: true }));
  const sim = (...args: string[]) =>
    JSON.parse(String(spawnSync(process.execPath, [DWCP, 'sim', ...args, '--json']).stdout));
  const file = join(directory, 'failure.json');
  const result = await simulateCluster(FAILING);
  assert.equal(result.violation?.checker, 'agent');
  writeReplay(result, { file, scenario: new URL('./agents.js', import.meta.url) });

  const { traceHash, reproduced } = sim('replay', file);
  assert.deepEqual({ traceHash, reproduced }, { traceHash: result.traceHash, reproduced: true });
  const { faultsAfter, replay } = sim('shrink', file, '--max-ms', '600000');
  assert.equal(faultsAfter, 1);
  const { page, sameTrace, violation } = sim('view', replay);
  assert.deepEqual([sameTrace, violation.checker], [true, 'agent']);
  assert.match(readFileSync(page, 'utf8'), /id="timeline"/);
});
