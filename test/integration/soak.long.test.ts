/** Runs part of `npm run soak`, and shows that its checks can fail. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { cellsOf, FAULTS, GUESTS, VICTIMS } from '../soak/cells.ts';
import { type SoakReport, soak } from '../soak/soak.ts';
import { migrationSteps } from '../soak/steps.ts';
import { isGate } from '../util/gate.ts';
import { seed } from '../util/seed.ts';
import { Draw } from './faults/draw.ts';

/** Longer than every timeout of a source whose guest is frozen. */
const LONG_CUT_MS = 11_500;
/** Runs per kind of guest, drawn from all fault combinations. */
const RUNS = isGate ? 2 : 4;
/** A generous limit, because this test shares its CPUs. `npm run soak` checks the recovery time. */
const RUNS_AGAIN_WITHIN_MS = 60_000;
const everything = { guests: GUESTS, victims: VICTIMS, faults: FAULTS, step: null };

test('a source that is cut off from the quorum does not resume its frozen VM, even during a long partition', async () => {
  const step = migrationSteps().find((each) => each.step === 'before put arrival');
  assert.ok(step !== undefined, 'the destination keeps what arrived before it settles it');
  const cells = cellsOf({
    guests: ['memory'],
    victims: ['source'],
    faults: ['cutQuorum'],
    step: `${step.side} ${step.step}`,
  });
  assert.equal(cells.length, 1);
  assertGood(
    await soak({
      cells,
      runs: 1,
      holdsMs: [LONG_CUT_MS],
      seed: 1,
      runsAgainWithinMs: RUNS_AGAIN_WITHIN_MS,
      seconds: null,
      onRun: () => {},
    }),
  );
});

for (const guest of GUESTS) {
  test(`a ${guest} VM runs on exactly one host despite faults at random steps of its migrations`, async (t) => {
    t.diagnostic(`seed ${seed}`);
    const all = cellsOf({ ...everything, guests: [guest] });
    const cells = new Draw(seed).shuffled(all).slice(0, RUNS);
    const report = await soak({
      cells,
      runs: 1,
      holdsMs: [300, 1500],
      seed,
      runsAgainWithinMs: RUNS_AGAIN_WITHIN_MS,
      seconds: null,
      onRun: ({ cell, outcome, why }) => t.diagnostic(`${outcome} ${cell}: ${why}`),
    });
    assertGood(report);
    assert.equal(report.done, RUNS);
    assert.ok(report.beats > 100, 'the guest was heard');
  });
}

function assertGood(report: SoakReport): void {
  assert.deepEqual(report.bad, []);
  assert.equal(report.outcomes.ok, report.done);
}
