/** `virsh migrate` takes a domain to a host outside the cluster. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { claimAll } from '../../../sim/operations/tasks/disaster.ts';
import { virshMigrateAway, virshStart } from '../../../sim/operations/tasks/virsh.ts';
import { playStory, untilVmsRun } from './story.ts';

const vm = 'db';

for (const agent of ['up', 'down']) {
  it(`a domain that libvirt migrated away while its agent was ${agent} starts only once it is declared off`, () => {
    const result = playStory({ features: ['domains', 'sharedDisk', 'fencing'] }, function* (op) {
      const { site } = op;
      yield* untilVmsRun(op);
      const host = op.hostOf(vm) ?? assert.fail('the VM runs');
      const other = site.world.hostAt(host.index + 1);
      if (agent === 'down') site.machine(host).stopAgent(SECOND_US / 2);
      virshMigrateAway(site, site.copies.of(vm)[0] ?? assert.fail());
      yield* op.sleep(5);
      site.machine(host).powerOff(15 * SECOND_US, true);
      yield* op.sleep(25);
      virshStart(site, site.vms.find(({ name }) => name === vm) ?? assert.fail(), host);
      yield* op.sleep(2);
      for (const { name } of [host, other]) {
        const started = yield* op.run(other, { type: 'start', vm, host: name });
        assert.match(errorTextOf(started), /may still run/);
      }
      const { vmProblems } =
        op.members(other).find((each) => each.host === host.name)?.record ?? {};
      assert.deepEqual(vmProblems, [{ vm, cause: 'noRecord' }]);
      site.copies.vmsOutside.delete(vm);
      assert.equal(errorTextOf(yield* op.run(other, { type: 'alreadyOff', vm })), '');
      assert.equal(errorTextOf(yield* op.run(other, { type: 'start', vm })), '');
      site.world.violate('story', 'ended');
    });
    assert.equal(result, 'story: ended');
  });
}

it('a claim of a whole dead host leaves a domain that libvirt migrated away from it', () => {
  const result = playStory({ features: ['domains', 'sharedDisk'] }, function* (op) {
    const { site } = op;
    yield* untilVmsRun(op);
    const host = op.hostOf(vm) ?? assert.fail('the VM runs');
    const other = site.world.hostAt(host.index + 1);
    virshMigrateAway(site, site.copies.of(vm)[0] ?? assert.fail());
    yield* op.sleep(5);
    site.machine(host).powerOff(300 * SECOND_US, true);
    yield* op.sleep(25);
    yield* claimAll(op, other, host);
    assert.deepEqual([op.ownerOf(other, vm)?.name, site.copies.of(vm)], [host.name, []]);
    site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
});
