/** Operators start, stop and claim VMs on whole agents, while hosts hang, lose their records and shut down. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { memoryGuestIn } from '../../../sim/hypervisor/memory-hypervisor.ts';
import type { ClaimReceipt } from '../../../src/api.ts';
import type { Guest, VmmGuest } from '../../../src/ports/hypervisor.ts';
import { type Completion, type Outcome, succeeded } from '../../../src/util/errors.ts';
import { Group, refusal } from '../agent-group.ts';
import { FIVE, Site, THREE, VM } from './site.ts';

describe('starting a VM', () => {
  it("leaves no process and frees the VM's name if the start cannot be recorded", () => {
    let isFull = false;
    const site = new Site(THREE, { failsRecord: () => isFull });
    isFull = true;
    assert.equal(site.start('a'), 'ERR_DWCP_STORAGE');
    assert.equal(site.copies(), '');
    isFull = false;
    site.waits(1);
    assert.equal(site.start('b'), 'done');
  });

  it('works after all hosts were shut down in turn, for a VM that had migrated to the last host', () => {
    const site = new Site();
    site.start('a');
    site.migrate('a', 'c');
    site.until(() => site.copies() === 'c', 'the VM is on c');
    site.waits(1);
    for (const name of ['a', 'b']) site.host(name).crash();
    for (const process of site.agents.processesOf(VM)) process.kill();
    site.waits(2);
    // The agent of c also starts once without a quorum.
    site.agents.restart(site.host('c'));
    site.waits(5);
    site.host('c').crash();
    site.boots(...THREE);
    assert.equal(site.node('a').ownership.get(VM), null);
    assert.equal(site.start('a'), 'done');
  });

  it('works after the source of a migration lost its power with the VM frozen', () => {
    const site = new Site();
    site.start('a');
    site.waits(1);
    site.migrate('a', 'b');
    const isFrozen = (): boolean =>
      Object.keys(site.host('a').disk.durableState()).some((name) => /^fence\/[^.]*$/.test(name));
    site.exactlyUntil(isFrozen);
    for (const name of ['a', 'b']) site.powerOff(name);
    site.boots('a', 'b');
    assert.equal(site.start('c'), 'done');
  });

  it('immediately after it exited commits a new epoch to the log', () => {
    const site = new Site();
    site.start('a');
    const { ownership } = site.node('a');
    const before = ownership.get(VM)?.epoch ?? assert.fail();
    site.host('a').disk.stall(1);
    for (const process of site.agents.processesOf(VM)) process.kill();
    site.until(() => !site.node('a').view.guests.has(VM), 'the agent sees the end');
    site.host('a').disk.stall(-1);
    assert.equal(site.start('a'), 'done');
    site.waits(3);
    assert.equal(ownership.get(VM)?.epoch, before + 1);
    assert.equal(site.copies(), 'a');
  });

  it('works after a claim, although the agent restarted in between', () => {
    const site = new Site();
    site.start('a');
    site.powerOff('a');
    site.settles();
    assert.ok(site.claim('b').ok);
    site.waits(1);
    site.boots('b');
    assert.equal(site.start('b'), 'done');
  });

  it("needs an operator's confirmation if a restored data directory lacks the VM's record", () => {
    const site = new Site();
    const restore = site.backUp('a');
    site.start('a');
    restore();
    assert.equal(site.start('a'), 'ERR_DWCP_GUEST_STATE');
    assert.equal(site.giveUp('a', false), 'ERR_DWCP_GUEST_STATE');
    assert.equal(site.start('b'), 'ERR_DWCP_NOT_OWNER');
    assert.equal(site.giveUp('a', true), 'done');
    assert.equal(site.start('b'), 'done');
  });
});

describe('releasing a VM', () => {
  function adoptOnA(site: Site): void {
    const guests = site.agents.guests(site.host('a'));
    const open = (opened: Completion<Guest>): void => {
      const process = guests.start({ kind: 'memory', vm: VM, pageCount: 64, epoch: 1 });
      process.setRunning(true);
      const vmm = {
        release: (done) => done(succeeded(undefined)),
        images: (done) => done(succeeded([])),
      } as VmmGuest;
      opened(succeeded(Object.assign(memoryGuestIn(guests, process), { vmm })));
    };
    assert.ok(site.answer((done) => site.node('a').adoption.adopt({ name: VM, open }, done)).ok);
  }

  function release(site: Site): string {
    let answer = '';
    const done = (outcome: Outcome<void>): void => {
      answer = refusal(outcome);
    };
    site.node('a').actor.tell({ type: 'release', guestName: VM, done });
    site.exactlyUntil(() => answer !== '');
    return answer;
  }

  it("frees the VM's name before the command returns", () => {
    const site = new Site();
    adoptOnA(site);
    assert.equal(release(site), 'done');
    assert.equal(site.node('a').ownership.get(VM), null);
  });

  it('succeeds without a quorum', () => {
    const site = new Site();
    adoptOnA(site);
    for (const name of ['b', 'c']) site.host(name).crash();
    assert.equal(release(site), 'done');
  });

  it("keeps the name reserved while the VM's record may remain, so that a later agent does not kill the VM", () => {
    let isBroken = false;
    const site = new Site(THREE, { failsRecord: () => isBroken });
    adoptOnA(site);
    isBroken = true;
    assert.equal(release(site), 'done');
    site.waits(1);
    assert.equal(site.node('b').ownership.get(VM)?.owner, 'a');
  });
});

describe('a host that hung and returns', () => {
  function takenFromA(): Site {
    const site = new Site();
    site.start('a');
    site.host('a').crash();
    site.settles();
    return site;
  }

  it('kills its copy of a VM that another host claimed and has since stopped', () => {
    const site = takenFromA();
    site.claim('b');
    site.start('b');
    site.stop('b');
    site.boots('a');
    assert.equal(site.copies(), '');
    assert.equal(site.node('b').ownership.get(VM), null);
  });

  it('keeps a VM that no host claimed, regardless of what happened to its other VMs', () => {
    const site = takenFromA();
    for (const epoch of [1, 2, 3]) {
      site.adopts('b', 'other');
      const gone = { type: 'unregister', vm: 'other', host: 'b', epoch } as const;
      site.answer((done) => site.node('b').ownership.propose([gone], null, done));
    }
    site.boots('a');
    assert.equal(site.copies(), 'a');
  });

  it('kills its copy of a VM and exits if it was removed as fenced', () => {
    const site = takenFromA();
    site.agents.dismissed.add('a');
    assert.ok(site.change('b', { type: 'remove', host: 'a', hostIsFenced: true }).ok);
    site.claim('b');
    site.start('b');
    site.agents.restart(site.host('a'));
    site.until(() => site.agents.haltedHosts.has('a'), 'a ends');
    assert.equal(site.copies(), 'b');
  });
});

describe('claiming a VM', () => {
  function restartedOnB(): Site {
    const site = new Site(FIVE);
    site.start('a');
    site.powerOff('a');
    site.settles();
    assert.ok(site.claim('b', { from: 'a' }).ok);
    assert.equal(site.start('b'), 'done');
    site.waits(1);
    return site;
  }

  it('is refused while the owner is reachable, whichever host the claim names', () => {
    const site = restartedOnB();
    const beganUs = site.world.nowUs;
    for (const from of [undefined, 'a', 'b']) {
      assert.equal(refusal(site.claim('c', { from })), 'ERR_DWCP_NOT_OWNER');
    }
    assert.ok(site.world.nowUs - beganUs < 1_000_000, "the owner's answer ends the wait");
    assert.equal(site.copies(), 'b');
  });

  it('just after the owner goes silent waits for the link to fail, and only one of two claims succeeds', () => {
    const site = new Site();
    site.start('a');
    site.waits(1);
    site.host('a').pause();
    const answers: string[] = [];
    const done = (outcome: Outcome<ClaimReceipt>): void => void answers.push(refusal(outcome));
    for (const name of ['b', 'c']) {
      assert.ok(site.node(name).view.links.has('a'));
      site.node(name).actor.tell({ type: 'claim', guestName: VM, operator: 'ada', done });
    }
    site.until(() => answers.length === 2, 'both are answered');
    assert.deepEqual(answers.sort(), ['ERR_DWCP_NOT_OWNER', 'done']);
  });

  it('must name the owner while the host of an earlier claim is also absent', () => {
    const site = restartedOnB();
    site.host('b').crash();
    site.settles();
    assert.equal(refusal(site.claim('c')), 'ERR_DWCP_NOT_OWNER');
    assert.equal(refusal(site.claim('c', { from: 'a' })), 'ERR_DWCP_NOT_OWNER');
    assert.equal(refusal(site.claim('c', { from: 'b' })), 'done');
  });

  it('without naming the owner is refused while an earlier owner is unresponsive, even if its link is still up', () => {
    for (const isBack of [false, true]) {
      const site = new Site(FIVE);
      site.start('a');
      site.waits(1);
      // Only b notices at once that a has gone.
      site.host('a').pause();
      site.agents.tcp.reset(site.host('a'), site.host('b'), [site.host('b')]);
      assert.ok(site.claim('b', { from: 'a' }).ok);
      site.host('b').crash();
      site.until(() => !site.node('c').view.links.has('b'), 'c misses b');
      site.until(() => site.node('c').ownership.get(VM)?.owner === 'b', 'c hears of the claim');
      assert.ok(site.node('c').view.links.has('a'));
      if (isBack) site.host('a').resume();
      assert.equal(refusal(site.claim('c')), isBack ? 'done' : 'ERR_DWCP_NOT_OWNER');
    }
  });

  /** The agent of a dies at `moment` of a migration to b, and b dies after it has run the VM. */
  function frozenOnA(moment: (site: Site) => boolean): Site {
    const site = new Site(FIVE);
    site.start('a');
    site.migrate('a', 'b');
    site.exactlyUntil(() => moment(site));
    site.host('a').crash();
    site.until(() => site.copies() === '(a) b', 'the VM runs on b');
    site.until(() => site.node('b').ownership.history(VM)?.ranEpoch === 2, 'the log knows that');
    site.powerOff('b');
    site.boots('a');
    return site;
  }

  it('never resumes a frozen copy whose agent had reported that the VM runs elsewhere', () => {
    const site = frozenOnA((at) => at.node('a').view.migrations.get('m1')?.phase === 'verifying');
    const claimed = site.claim('a');
    assert.equal(claimed.ok && claimed.value.resumed, false);
    site.waits(2);
    assert.equal(site.copies(), '');
    assert.equal(site.start('a'), 'done');
  });

  it('never resumes a frozen copy if only the log shows that the VM ran elsewhere', () => {
    const site = frozenOnA((at) => at.node('b').ownership.get(VM)?.owner === 'b');
    const claimed = site.claim('a');
    assert.equal(claimed.ok && claimed.value.resumed, false);
    site.waits(2);
    assert.equal(site.copies(), '');
  });

  it('on a third host fails the migration of a VM that never ran at its destination', () => {
    const site = new Site(FIVE);
    site.start('a');
    site.migrate('a', 'b');
    site.exactlyUntil(() => site.node('b').ownership.get(VM)?.owner === 'b');
    site.powerOff('b');
    site.settles();
    assert.equal(refusal(site.claim('c')), 'done');
    site.waits(2);
    assert.equal(site.node('a').view.migrations.get('m1')?.phase, 'failed');
  });

  it('resumes or discards a frozen copy of unknown status, as the operator chooses', () => {
    for (const discardCopy of [false, true]) {
      const site = new Site(FIVE);
      site.start('a');
      site.migrate('a', 'b');
      site.exactlyUntil(() => site.node('b').ownership.get(VM)?.owner === 'b');
      site.powerOff('b');
      site.settles();
      const claimed = site.claim('a', { discardCopy });
      assert.equal(claimed.ok && claimed.value.resumed, !discardCopy);
      site.waits(2);
      assert.equal(site.copies(), discardCopy ? '' : 'a');
      // Either way the VM can start again after a power loss.
      site.powerOff('a');
      site.boots('a');
      assert.equal(site.start('a'), 'done');
    }
  });
});

describe('an agent whose records are older than its VM', () => {
  it('leaves the VM running, and starts no second copy', () => {
    const site = new Site();
    const restore = site.backUp('a');
    site.start('a');
    restore();
    assert.equal(site.copies(), 'a');
    assert.equal(site.start('a'), 'ERR_DWCP_GUEST_STATE');
  });
});

describe('voters that are removed', () => {
  /**
   * The disk of `slow` stalls once all removals are decided, so the configuration change takes
   * seconds.
   */
  function leave(group: Group, names: readonly string[], slow: string): readonly string[] {
    const answers: string[] = [];
    for (const host of names) {
      group.agents.dismissed.add(host);
      const done = (outcome: Outcome<unknown>): void => void answers.push(refusal(outcome));
      group.node(host).changes.tell({ type: 'change', change: { type: 'remove', host }, done });
    }
    const { world } = group;
    const isDecided = (name: string): boolean => group.node(name).members().length === 1;
    world.run(world.nowUs + 5_000_000, () => world.hosts.some(({ name }) => isDecided(name)));
    group.host(slow).disk.stall(1);
    world.run(world.nowUs + 4_000_000);
    group.host(slow).disk.stall(-1);
    group.until(() => names.every((name) => group.agents.haltedHosts.has(name)), 'they end', 10);
    return answers;
  }

  it('keep voting until the cluster no longer needs them, and report success', () => {
    for (const stays of THREE) {
      const site = new Site();
      const others = THREE.filter((name) => name !== stays);
      assert.deepEqual(leave(site, others, stays), ['done', 'done']);
      assert.equal(site.start(stays), 'done');
    }
  });

  it('keep their links until the cluster no longer needs them, even if they joined by address', () => {
    const group = new Group(['a', 'x'], ['a'], ['x']);
    group.until(() => group.runs('a') && group.runs('x'), 'both run');
    assert.ok(group.join('x', 'a').ok);
    assert.ok(group.change('a', { type: 'add', host: 'x' }).ok);
    group.world.run(group.world.nowUs + 2_000_000);
    assert.deepEqual(leave(group, ['x'], 'x'), ['done']);
    group.adopts('a', VM);
    assert.deepEqual(group.node('a').peers.list(), []);
  });

  it('are not treated as fenced under PBFT while they are reachable', () => {
    const site = new Site(FIVE, { group: () => ({ consensus: 'pbft' }) });
    assert.equal(site.start('e'), 'done');
    site.waits(1);
    const removal = { type: 'remove', host: 'e', hostIsFenced: true } as const;
    assert.equal(refusal(site.change('a', removal)), 'ERR_DWCP_GUEST_STATE');
  });
});

describe('a command for a VM whose agent restarted just after the switchover', () => {
  it('reports that the VM is still arriving, and succeeds once the agent has caught up with the log', () => {
    const site = new Site();
    site.start('a');
    site.migrate('a', 'b');
    site.exactlyUntil(() => site.node('b').ownership.get(VM)?.owner === 'b');
    for (const name of ['a', 'c']) site.host(name).crash();
    site.agents.restart(site.host('b'));
    site.until(() => site.runs('b'), 'b runs');
    const stopped = site.asks<void>('b', (done) => {
      return { type: 'stopGuest', guestName: VM, force: true, done };
    });
    assert.match(stopped.ok ? '' : stopped.error.message, /is still arriving on this host/);
    site.boots('a', 'c');
    site.until(() => site.node('b').view.guests.has(VM), 'b manages the VM');
    site.stop('b');
  });
});
