/** Operators start, stop and claim VMs on whole agents, while hosts hang, lose their records and shut down. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { AgentOptions } from '../../../sim/agents/agents.ts';
import type { NodeMessage } from '../../../src/actors/node/node.ts';
import type { ClaimReceipt, ClaimTerms } from '../../../src/api.ts';
import type { Completion, Outcome } from '../../../src/util/errors.ts';
import { Group, refusal } from '../agent-group.ts';

const VM = 'db';
const THREE = ['a', 'b', 'c'];
const FIVE = [...THREE, 'd', 'e'];

class Site extends Group {
  constructor(hosts: readonly string[] = THREE, options: Partial<AgentOptions> = {}) {
    super(hosts, hosts, [], options);
    this.settles();
  }

  /** The agents that are up have a leader among them, and links to each other alone. */
  settles(): void {
    const up = this.world.hosts.filter((host) => host.up).map(({ name }) => name);
    const isSettled = (name: string): boolean =>
      this.runs(name) &&
      up.includes(this.node(name).ownership.group().leader ?? '') &&
      this.node(name).view.links.size === up.length - 1;
    this.until(() => up.every(isSettled), `${up} have a leader`, 90);
    this.waits(2);
  }

  waits(seconds: number): void {
    this.world.run(this.world.nowUs + seconds * 1_000_000);
  }

  answer<T>(ask: (done: Completion<T>) => void): Outcome<T> {
    let answer: Outcome<T> | null = null;
    ask((outcome) => {
      answer = outcome;
    });
    this.until(() => answer !== null, 'an answer');
    return answer ?? assert.fail();
  }

  asks<T>(name: string, message: (done: Completion<T>) => NodeMessage): Outcome<T> {
    return this.answer((done) => this.node(name).actor.tell(message(done)));
  }

  start(name: string): string {
    const spec = { kind: 'memory', vm: VM, pageCount: 64, epoch: 1 } as const;
    return refusal(this.answer((done) => this.agents.launch(this.host(name), spec, done)));
  }

  stop(name: string): void {
    this.asks<void>(name, (done) => ({ type: 'stopGuest', guestName: VM, force: true, done }));
    this.until(() => this.node(name).ownership.get(VM) === null, 'the name is free');
  }

  claim(name: string, terms: ClaimTerms = {}): Outcome<ClaimReceipt> {
    return this.asks(name, (done) => ({
      type: 'claim',
      guestName: VM,
      operator: 'ada',
      terms,
      done,
    }));
  }

  giveUp(name: string, isSaidOff: boolean): string {
    return refusal(this.answer((done) => this.node(name).adoption.giveUp(VM, isSaidOff, done)));
  }

  migrate(from: string, to: string): void {
    const move = { guestName: VM, migrationId: 'm1', transferId: 1, done: () => {} };
    this.node(from).actor.tell({ type: 'migrate', ...move, options: { to, verify: 'after' } });
  }

  /** Stops the world at the very event that makes `condition` true. */
  exactlyUntil(condition: () => boolean): void {
    this.world.run(this.world.nowUs + 30_000_000, condition);
    assert.ok(condition());
  }

  powerOff(name: string): void {
    this.host(name).crash();
    for (const process of this.agents.guests(this.host(name)).living) process.kill();
  }

  boots(...names: readonly string[]): void {
    for (const name of names) this.agents.restart(this.host(name));
    this.until(() => names.every((name) => this.runs(name)), `${names} run`);
    this.settles();
  }

  /** Takes the host's records, as a backup does. The result puts them back in the place of the later ones. */
  backUp(name: string): () => void {
    const { disk } = this.host(name);
    const saved = Object.entries(disk.durableState());
    return () => {
      this.host(name).crash();
      this.host(name).restart();
      for (const file of Object.keys(disk.durableState())) disk.remove(file, () => {});
      this.waits(1);
      for (const [file, bytes] of saved) {
        this.answer((done) => disk.writeAt(file, 0, bytes, done));
        this.answer((done) => disk.fdatasync(file, done));
      }
      this.answer((done) => disk.syncDir(done));
      this.boots(name);
    };
  }

  /** The hosts that have a process of the VM; frozen ones in brackets. */
  copies(): string {
    const processes = this.agents.processesOf(VM);
    return processes.map(({ host, isExecuting }) => (isExecuting ? host : `(${host})`)).join(' ');
  }
}

describe('a start', () => {
  it('that cannot be recorded leaves no process, and frees the name', () => {
    let isFull = false;
    const site = new Site(THREE, { failsRecord: () => isFull });
    isFull = true;
    assert.equal(site.start('a'), 'ERR_DWCP_STORAGE');
    assert.equal(site.copies(), '');
    isFull = false;
    site.waits(1);
    assert.equal(site.start('b'), 'done');
  });

  it('works after all hosts were shut down in turn, for a VM that had migrated to the last', () => {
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

  it('right behind the end of the VM gets an entry of its own in the log', () => {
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

  it("needs an operator's word where a restored directory lacks the record of the VM", () => {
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

describe('a host that hung and returns', () => {
  function takenFromA(): Site {
    const site = new Site();
    site.start('a');
    site.host('a').crash();
    site.settles();
    return site;
  }

  it('kills its copy of a VM that was claimed and has stopped since', () => {
    const site = takenFromA();
    site.claim('b');
    site.start('b');
    site.stop('b');
    site.boots('a');
    assert.equal(site.copies(), '');
    assert.equal(site.node('b').ownership.get(VM), null);
  });

  it('keeps a VM that nobody took, whatever became of others', () => {
    const site = takenFromA();
    for (const epoch of [1, 2, 3]) {
      site.adopts('b', 'other');
      const gone = { type: 'unregister', vm: 'other', host: 'b', epoch } as const;
      site.answer((done) => site.node('b').ownership.propose(gone, null, done));
    }
    site.boots('a');
    assert.equal(site.copies(), 'a');
  });

  it('kills its copy and ends when it was removed as fenced', () => {
    const site = takenFromA();
    site.agents.dismissed.add('a');
    assert.ok(site.change('b', { type: 'remove', host: 'a', hostIsFenced: true }).ok);
    site.claim('b');
    site.start('b');
    site.agents.restart(site.host('a'));
    site.until(() => site.agents.halted.has('a'), 'a ends');
    assert.equal(site.copies(), 'b');
  });
});

describe('a claim', () => {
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

  it('is refused while the owner answers, whichever host it names', () => {
    const site = restartedOnB();
    const beganUs = site.world.nowUs;
    for (const from of [undefined, 'a', 'b']) {
      assert.equal(refusal(site.claim('c', { from })), 'ERR_DWCP_NOT_OWNER');
    }
    assert.ok(site.world.nowUs - beganUs < 1_000_000, "the owner's answer ends the wait");
    assert.equal(site.copies(), 'b');
  });

  it('right after the owner fell silent waits for the link to fail, and only one of two succeeds', () => {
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

  it('has to name the owner while the host of an earlier claim is absent too', () => {
    const site = restartedOnB();
    site.host('b').crash();
    site.settles();
    assert.equal(refusal(site.claim('c')), 'ERR_DWCP_NOT_OWNER');
    assert.equal(refusal(site.claim('c', { from: 'a' })), 'ERR_DWCP_NOT_OWNER');
    assert.equal(refusal(site.claim('c', { from: 'b' })), 'done');
  });

  /** The agent of a dies at `moment` of a migration to b, and b dies after it has run the VM. */
  function frozenOnA(moment: (site: Site) => boolean): Site {
    const site = new Site(FIVE);
    site.start('a');
    site.migrate('a', 'b');
    site.exactlyUntil(() => moment(site));
    site.host('a').crash();
    site.until(() => site.copies() === '(a) b', 'the VM runs on b');
    site.powerOff('b');
    site.boots('a');
    return site;
  }

  it('never resumes a copy whose agent had reported that the VM runs elsewhere', () => {
    const site = frozenOnA((at) => at.node('a').view.migrations.get('m1')?.phase === 'verifying');
    const claimed = site.claim('a');
    assert.equal(claimed.ok && claimed.value.resumed, false);
    site.waits(2);
    assert.equal(site.copies(), '');
    assert.equal(site.start('a'), 'done');
  });

  it('resumes or discards, as the operator chooses, a copy of which nobody knows', () => {
    for (const discardCopy of [false, true]) {
      const site = frozenOnA((at) => at.node('b').ownership.get(VM)?.owner === 'b');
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

describe('voters that are removed', () => {
  /** The disk of `slow` stalls once all removals are decided, so the change of the configuration takes seconds. */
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
    group.until(() => names.every((name) => group.agents.halted.has(name)), 'they end', 10);
    return answers;
  }

  it('vote until the cluster can do without them, and report success', () => {
    for (const stays of THREE) {
      const site = new Site();
      const others = THREE.filter((name) => name !== stays);
      assert.deepEqual(leave(site, others, stays), ['done', 'done']);
      assert.equal(site.start(stays), 'done');
    }
  });

  it('keep their links until then, also when they had joined by an address', () => {
    const group = new Group(['a', 'x'], ['a'], ['x']);
    group.until(() => group.runs('a') && group.runs('x'), 'both run');
    assert.ok(group.join('x', 'a').ok);
    assert.ok(group.change('a', { type: 'add', host: 'x' }).ok);
    group.world.run(group.world.nowUs + 2_000_000);
    assert.deepEqual(leave(group, ['x'], 'x'), ['done']);
    group.adopts('a', VM);
    assert.deepEqual(group.node('a').peers.list(), []);
  });

  it('are not taken for fenced under PBFT while they answer', () => {
    const site = new Site(FIVE, { group: () => ({ consensus: 'pbft' }) });
    assert.equal(site.start('e'), 'done');
    site.waits(1);
    const removal = { type: 'remove', host: 'e', hostIsFenced: true } as const;
    assert.equal(refusal(site.change('a', removal)), 'ERR_DWCP_GUEST_STATE');
  });
});
