/** With default faults, fast-check finds each bug. Every test reports the runs and the time that took. */
import '../../../sim/tripwires.ts';
import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { arbitraries, type ClusterScenario, simulateCluster } from '../../../sim/index.ts';
import { fc } from '../../util/fast-check.ts';
import { BUGS, type Bug, IMAGES } from './bugs.ts';

const DIST = fileURLToPath(new URL('../../../', import.meta.url));
const PLANS = arbitraries.faultPlan({ hosts: 3, clients: 0, durationUs: 5_000_000 });
const SEARCH = {
  seed: Number(process.env['DWCP_SEARCH_SEED'] ?? 1),
  numRuns: 300,
  endOnFailure: true,
};

/** The copy lies inside the package, so that it can import dwcp by name. */
async function plant(
  { file, edits }: Bug,
  context: TestContext,
): Promise<ClusterScenario<unknown>> {
  const copy = mkdtempSync(join(DIST, '../build/planted-'));
  context.after(() => rmSync(copy, { recursive: true }));
  for (const directory of ['examples/service', 'test/embedding/programs']) {
    cpSync(join(DIST, directory), join(copy, directory), { recursive: true });
  }
  let code = readFileSync(join(copy, file), 'utf8');
  for (const [before, after] of edits) {
    assert.notEqual(code.replace(before, after), code, `${file} has no ${before}`);
    code = code.replace(before, after);
  }
  writeFileSync(join(copy, file), code);
  const module = file === IMAGES ? IMAGES : join(dirname(file), 'scenario.js');
  return (await import(join(copy, module))).scenario;
}

for (const bug of BUGS) {
  test(bug.name, async (context) => {
    const scenario = await plant(bug, context);
    const startedMs = performance.now();
    const property = fc.asyncProperty(fc.nat(), PLANS, async (seed, plan) => {
      const { violation } = await simulateCluster({ ...scenario, seed, plan });
      if (violation !== null) throw new Error(`${violation.checker}: ${violation.message}`);
    });
    const { numRuns, errorInstance } = await fc.check(property, SEARCH);
    const seconds = Math.round((performance.now() - startedMs) / 1000);
    context.diagnostic(`run ${numRuns}, ${seconds} s, ${errorInstance}`);
    assert.match(String(errorInstance), bug.symptom);
  });
}
