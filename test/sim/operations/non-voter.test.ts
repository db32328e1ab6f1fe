import assert from 'node:assert/strict';
import { it } from 'node:test';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import { changeGroup } from '../../../sim/operations/tasks/cluster.ts';
import { playStory, untilVmsRun } from './story.ts';

it('under PBFT, a non-voter that is asked to change the cluster names the voters', () => {
  const result = playStory(
    { features: ['engineChanges', 'hostsWithoutVote'], hosts: 5 },
    function* (op) {
      yield* untilVmsRun(op);
      const nonVoter = op.site.world.hostNamed('host-4');
      yield* changeGroup(op, op.site.world.hostNamed('host-0'), {
        type: 'consensus',
        engine: 'pbft',
      });
      yield* op.sleep(5);
      const refused = yield* changeGroup(op, nonVoter, { type: 'add', host: nonVoter.name });
      op.site.world.violate('story', errorTextOf(refused));
    },
  );
  assert.match(
    result ?? '',
    /"host-4" is not a voter.* on a voter: host-0, host-1, host-2, host-3$/,
  );
});
