import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { calmPlan, simulate } from '../../sim/index.ts';
import type { SimHost } from '../../sim/world/world.ts';
import { runCommands } from '../../src/protocols/vmm/qmp-sequence.ts';
import { checkout } from '../../src/util/checkout.ts';
import { mayRunLater, runSteps, type Steps, sleep, startCall } from '../../src/util/steps.ts';

function violationOf(work: (host: SimHost) => Steps<void>): string | null {
  const boot = (host: SimHost): void => runSteps(host.clock, work(host), () => {});
  const plan = { ...calmPlan, faults: [{ kind: 'crash', host: 0, atUs: 10, forUs: 10 } as const] };
  const { violation } = simulate({ name: 'steps', hosts: 1, boot }, { seed: 1, plan });
  return violation && `${violation.checker}: ${violation.message}`;
}

test('the simulator fails steps that were made and never run, and names them', () => {
  const found = violationOf(function* ({ clock }) {
    runCommands({ command: 'stop', args: {} });
    yield* sleep(clock, 1);
    yield* mayRunLater(sleep(clock, 1));
  });
  assert.match(found ?? '', /^unrun-steps: .* runCommands in src\/protocols\/vmm\/qmp-sequence/);
});

test('steps that wait for their turn when their host crashes are not blamed', () => {
  const found = violationOf(function* ({ clock }) {
    const queued = mayRunLater(sleep(clock, 1));
    const started = startCall<void>(() => {});
    yield* sleep(clock, 10_000);
    yield* queued;
    yield* started;
  });
  assert.equal(found, null);
});

test('the build has marked every generator of the shipped code', () => {
  const compiled = join(checkout, 'dist/src');
  const unmarked = readdirSync(compiled, { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.js'))
    .flatMap((path) => readFileSync(join(compiled, path), 'utf8').split('\n'))
    .filter((line) => /(?<!async )function\*|^ *(?:static )?\*[#\w[]/.test(line))
    .filter((line) => !line.includes('dwcpGeneratorWatcher'));
  assert.deepEqual(unmarked, []);
});
