/** Starts, stops, failovers and plans, on whole simulated agents. The test decides how each fencing command ends. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { memoryGuestIn } from '../../sim/hypervisor/memory-hypervisor.ts';
import { send } from '../../sim/operations/operator/commands.ts';
import type { SimHost } from '../../sim/world/world.ts';
import type { Plan } from '../../src/ports/placement.ts';
import type { VmHostServices } from '../../src/ports/vms.ts';
import { quotaBytes } from '../../src/protocols/ownership/quota.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../src/util/errors.ts';
import { Group, refusal } from '../sim/agent-group.ts';

const HOSTS = ['a', 'b', 'c'];
const SPEC = { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: 0 } as const;
const FENCING = { command: ['off', '@HOST@'], afterMs: 1_000 };

interface Command {
  readonly by: string;
  readonly against: string;
  readonly done: Completion<void>;
  isKilled: boolean;
}

/** The VM db runs on a. */
class Site {
  readonly boots: string[] = [];
  readonly commands: Command[] = [];
  readonly group: Group;
  doBootsHang = false;

  /** Four hosts run PBFT. */
  constructor(timeoutMs = 5_000, failsRecord = (): boolean => false, hosts = HOSTS) {
    const isPbft = hosts.length > 3;
    this.group = new Group(hosts, [], [], {
      fencing: { ...FENCING, timeoutMs },
      failsRecord,
      group: () => (isPbft ? { consensus: 'pbft' } : {}),
      vms: (host) => this.#ports(host),
    });
    const { group } = this;
    group.until(() => hosts.every((name) => group.runs(name)), 'all run');
    const define = (at: string): string =>
      this.ask((done) => send(group.node(at), { type: 'define', vm: 'db', spec: SPEC }, done));
    if (isPbft) assert.equal(define('a'), 'ERR_DWCP_CONSENT');
    assert.equal(define('b'), 'done');
    assert.equal(this.start('a', isPbft ? 'a' : 'b'), 'done');
  }

  start(host: string, at = 'b'): string {
    return this.ask((done) => send(this.group.node(at), { type: 'start', vm: 'db', host }, done));
  }

  ask(command: (done: Completion<unknown>) => void): string {
    const answers: Outcome<unknown>[] = [];
    command((outcome) => answers.push(outcome));
    this.group.until(() => answers.length > 0, 'an answer');
    return refusal(answers[0] ?? assert.fail());
  }

  command(index: number): Command {
    this.group.until(() => this.commands.length > index, 'a fencing command', 90);
    return this.commands[index] ?? assert.fail();
  }

  get owner(): string | undefined {
    return this.group.node('b').ownership.get('db')?.owner;
  }

  #ports(host: SimHost): VmHostServices {
    return {
      check: () => null,
      lastImageEpoch: () => 0,
      open: (vm, _spec, done) => {
        const guests = this.group.agents.guests(host);
        this.boots.push(host.name);
        if (this.doBootsHang) return;
        guests.afterStart(() => {
          const process = guests.start({ kind: 'memory', vm, pageCount: 16, epoch: 1 });
          done(succeeded(memoryGuestIn(guests, process)));
        });
      },
      fence: (against, done) => {
        const command = { by: host.name, against, done, isKilled: false };
        this.commands.push(command);
        return () => {
          command.isKilled = true;
          done(failed(new DwcpError('ERR_DWCP_NOT_OWNER', 'killed')));
        };
      },
    };
  }
}

test('a running VM cannot be started a second time, but starts on another host after it is stopped', () => {
  const site = new Site();
  assert.equal(site.start('c'), 'ERR_DWCP_GUEST_STATE');
  const node = site.group.node('b');
  assert.equal(
    site.ask((done) => send(node, { type: 'stop', vm: 'db', force: true }, done)),
    'done',
  );
  assert.equal(site.start('c'), 'done');
  assert.deepEqual([site.owner, site.boots], ['c', ['a', 'c']]);
});

test('the failover target claims and starts a VM only after it has fenced the dead host successfully', () => {
  const site = new Site();
  site.group.host('a').crash();
  site.command(0).done(failed(new DwcpError('ERR_DWCP_NOT_OWNER', 'no route')));
  const hung = site.command(1);
  const last = site.command(2);
  assert.ok(hung.isKilled, 'a command is killed at its time-out');
  assert.deepEqual([site.owner, site.boots, last.against], ['a', ['a'], 'a']);

  last.done(succeeded(undefined));
  site.group.until(() => site.group.node(last.by).view.guests.has('db'), 'the restart');
  assert.deepEqual([site.owner, site.boots], [last.by, ['a', last.by]]);
});

test("a dead host's VMs boot side by side, and each is placed with those before it counted", () => {
  const site = new Site();
  const node = site.group.node('b');
  for (const vm of ['mail', 'web', 'wiki']) {
    site.ask((done) => send(node, { type: 'define', vm, spec: SPEC }, done));
    site.ask((done) => send(node, { type: 'start', vm, host: 'a' }, done));
  }
  site.doBootsHang = true;
  site.group.host('a').crash();
  let answeredCount = 0;
  site.group.until(
    () => {
      for (const { done } of site.commands.slice(answeredCount)) done(succeeded(undefined));
      answeredCount = site.commands.length;
      return site.boots.length === 8;
    },
    'four boots',
    30,
  );
  assert.deepEqual(site.boots.slice(4).sort(), ['b', 'b', 'c', 'c']);
});

test('a full storage quota for VM definitions blocks neither a drain nor a failover', () => {
  const site = new Site();
  const { group } = site;
  const filler = 'x'.repeat(quotaBytes('operator', 'raft'));
  group.world.run(group.world.nowUs + 2_000_000);
  for (const host of HOSTS) group.node(host).log.machine.documents.overwrite('filler', filler);
  const node = group.node('b');
  assert.equal(
    site.ask((done) => send(node, { type: 'define', vm: 'web', spec: SPEC }, done)),
    'ERR_DWCP_LIMIT',
  );
  assert.equal(
    site.ask((done) => send(node, { type: 'setDrained', host: 'c', isDrained: true }, done)),
    'done',
  );
  group.host('a').crash();
  site.command(0).done(succeeded(undefined));
  group.until(() => group.node('b').view.guests.has('db'), 'the restart');
});

test('the crash of an idle PBFT primary also triggers fencing and failover', () => {
  const hosts = [...HOSTS, 'd'];
  const site = new Site(5_000, undefined, hosts);
  assert.equal(site.group.node('b').ownership.group().leader, 'a');
  site.group.world.run(site.group.world.nowUs + 5_000_000);
  site.group.host('a').crash();
  assert.equal(site.command(0).against, 'a');
});

test('the fencing command is killed if its target host comes back, and that host keeps its VM', () => {
  const site = new Site(60_000);
  const { group } = site;
  group.host('a').crash();
  const command = site.command(0);
  group.agents.restart(group.host('a'));
  group.until(() => command.isKilled, 'the command is killed', 20);
  assert.deepEqual([site.owner, site.boots], ['a', ['a']]);
});

test('a request to stop a plan fails if the stop cannot be written to disk', () => {
  let isDiskFull = false;
  const site = new Site(5_000, () => isDiskFull);
  const node = site.group.node('b');
  const plans: Plan[] = [];
  send(
    node,
    { type: 'proposePlan', goal: { type: 'evacuate', subject: 'a' } },
    (plan) => plan.ok && plans.push(plan.value as Plan),
  );
  site.group.until(() => plans.length > 0, 'a plan');
  const id = plans[0]?.id ?? '';
  assert.equal(
    site.ask((done) => send(node, { type: 'runPlan', planId: id }, done)),
    'done',
  );
  isDiskFull = true;
  assert.equal(
    site.ask((done) => send(node, { type: 'stopPlan', planId: id }, done)),
    'ERR_DWCP_STORAGE',
  );
  isDiskFull = false;
  assert.equal(
    site.ask((done) => send(node, { type: 'stopPlan', planId: id }, done)),
    'done',
  );
});

test('a VM does not boot if its definition was replaced while its registration was delayed', (t) => {
  const site = new Site();
  const { group } = site;
  const node = group.node('b');
  assert.equal(
    site.ask((done) => send(node, { type: 'stop', vm: 'db', force: true }, done)),
    'done',
  );
  const { ownership } = group.node('c');
  const propose = ownership.propose.bind(ownership);
  t.mock.method(ownership, 'propose', (...args: Parameters<typeof propose>) => {
    if (args[0][0].type !== 'register') return propose(...args);
    send(node, { type: 'define', vm: 'db', spec: { ...SPEC, memoryBytes: 2 ** 21 } }, () =>
      propose(...args),
    );
  });
  assert.deepEqual([site.start('c'), site.boots], ['ERR_DWCP_GUEST_STATE', ['a']]);
  assert.equal(site.start('b'), 'done');
});
