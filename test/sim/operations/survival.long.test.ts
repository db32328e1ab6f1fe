/** The drill that compares the column FAILOVER with what a power cut does. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { survivalDrill } from '../../../sim/operations/ending/survival.ts';
import { RehearsalVerdicts } from '../../../src/actors/vms/rehearsal/verdicts.ts';
import { playStory, untilVmsRun } from './story.ts';

const SEEDS_MAX = 12;

function drill(seed: number): string | null {
  const features = ['protection', 'sharedDisk', 'domains'] as const;
  return playStory({ features, seed, durationSec: 200 }, function* (op) {
    yield* untilVmsRun(op);
    for (const { name: vm } of op.site.vms)
      yield* op.run(op.site.world.hostAt(0), { type: 'protect', vm, isWanted: true });
    yield* survivalDrill(op);
    op.site.world.violate('story', 'ended');
  });
}

it('a VM that no host would run is listed so, and the drill catches a column that does not ask', (t) => {
  const planted = t.mock.method(RehearsalVerdicts.prototype, 'of', (vm: string) => ({ vm }));
  const seeds = Array.from({ length: SEEDS_MAX }, (_, at) => at + 1);
  const seed = seeds.find((each) =>
    /^survival: .*"by lease", and stays off/.test(`${drill(each)}`),
  );
  planted.mock.restore();
  assert.equal(drill(seed ?? assert.fail('no seed finds it')), 'story: ended');
});
