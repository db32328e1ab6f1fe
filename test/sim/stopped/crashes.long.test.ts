/** The agents crash at each record that they write during the migration of a stopped VM. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { SimHost } from '../../../sim/world/world.ts';
import { hostOfStoppedVm } from '../../../src/protocols/vms/stopped/host.ts';
import { seed } from '../../util/seed.ts';
import { Site } from './site.ts';

/** Runs `check` after a crash of either side at each record that a host writes or removes. */
function atEachRecord(isShared: boolean, check: (site: Site, victim: SimHost) => void): void {
  for (let run = 0; ; run += 1) {
    const step = Math.floor(run / 2);
    const site = new Site(isShared, seed + run);
    const { world } = site.group;
    const victims: SimHost[] = [];
    let stepsLeft = step;
    site.onRecord = () => {
      if (stepsLeft-- !== 0) return;
      const victim = site.group.host(run % 2 === 0 ? 'a' : 'b');
      world.schedule(world.nowUs, 'crash', victim.name, null, () => {
        victim.crash();
        victims.push(victim);
      });
    };
    site.migrate('a', 'b');
    site.group.until(() => victims.length > 0 || site.result !== null, 'a crash or the end');
    if (victims[0] === undefined) return assert.ok(step > 10, 'a migration writes records');
    check(site, victims[0]);
    assert.deepEqual(site.bootedHosts, [], `step ${step}`);
  }
}

test('a crash at any record leaves exactly one host that can start the VM, and it has the files', () => {
  const homes = new Set<string>();
  atEachRecord(false, (site, victim) => {
    site.pass(1);
    victim.restart();
    site.group.agents.boot(victim);
    site.pass(1);
    site.awaitRest();
    assert.deepEqual(site.bootableHosts(), [...site.readyHosts]);
    assert.equal(site.readyHosts.size, 1);
    const home = hostOfStoppedVm('db', site.group.node('c').vms.knowledge) ?? '';
    assert.ok(site.readyHosts.has(home));
    if (site.result?.ok) assert.equal(home, 'b');
    homes.add(home);
  });
  assert.equal(homes.size, 2);
});

test('no failover boots a stopped VM whose host dies during its migration', () => {
  atEachRecord(true, (site) => site.pass(45));
});

test('a claim takes the VM back from a destination that died at the commit, and leaves it stopped', () => {
  const site = new Site(false);
  const { group } = site;
  const { actor, log, view } = group.node('a');
  let hasCrashed = false;
  group.node('b').ownership.onChange((_vm, entry) => {
    if (entry?.owner !== 'b' || hasCrashed) return;
    hasCrashed = true;
    group.world.schedule(group.world.nowUs, 'crash', 'b', null, () => group.host('b').crash());
  });
  site.migrate('a', 'b');
  site.pass(30);
  assert.ok(log.machine.get('db')?.owner === 'b' && view.heldStoppedVms.has('db'));
  const claim = { guestName: 'db', operator: 'op', parameters: { resumeCopy: true } };
  actor.tell({ type: 'claim', ...claim, done: () => {} });
  group.until(() => log.machine.get('db') === null, 'the source has settled the VM', 60);
  group.host('b').restart();
  group.agents.boot(group.host('b'));
  site.awaitRest();
  assert.deepEqual([site.bootableHosts(), [...site.readyHosts]], [['a'], ['a']]);
  assert.deepEqual(site.bootedHosts, []);
});
