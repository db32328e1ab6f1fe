/** A domain ends while its agent is down. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { playStory, untilVmsRun } from './story.ts';

const vm = 'db';
const CASES = [
  ['is destroyed with virsh', 'stays off'],
  ['crashes', 'runs'],
  ['is destroyed by the shutdown of its host', 'runs'],
] as const;

for (const [end, expected] of CASES) {
  it(`a domain that ${end} while its agent is down ${expected} afterwards`, () => {
    const result = playStory({ features: ['domains', 'sharedDisk', 'fencing'] }, function* (op) {
      const { site } = op;
      yield* untilVmsRun(op);
      const host = op.hostOf(vm) ?? assert.fail('the VM runs');
      const domain = site.libvirt?.on(host).daemon.domain(vm) ?? assert.fail('it is a domain');
      site.machine(host).stopAgent(SECOND_US);
      domain.isAskedToEnd = end !== 'crashes';
      for (const copy of site.copies.of(vm)) site.copies.kill(copy);
      yield* op.sleep(0.2);
      if (end.includes('its host')) site.machine(host).powerOff(SECOND_US, false);
      yield* op.sleep(10);
      site.world.violate('story', site.copies.of(vm).length > 0 ? 'runs' : 'stays off');
    });
    assert.equal(result, `story: ${expected}`);
  });
}
