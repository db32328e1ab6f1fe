/** Fence devices that are wired wrongly, hang or work, on whole simulated agents. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AgentOptions } from '../../sim/agents/agent-options.ts';
import { memoryGuestIn } from '../../sim/hypervisor/memory-hypervisor.ts';
import { send } from '../../sim/operations/operator/commands.ts';
import type { SimHost } from '../../sim/world/world.ts';
import type { PowerState, VmHostServices } from '../../src/ports/vms.ts';
import type { SettingKey } from '../../src/protocols/settings/table.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../src/util/errors.ts';
import { Group, refusal } from '../sim/agent-group.ts';
import { seed } from '../util/seed.ts';

const HOSTS = ['a', 'b', 'c'];
const SPEC = { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: 0 } as const;
const FENCING = { hosts: { a: { agent: 'fence' } }, afterMs: 1_000, timeoutMs: 2_000 };

type Device = 'working' | 'alwaysOff' | 'hanging' | 'unreachable' | 'unsupported';

/** The VM db runs on a, whose device the test controls. */
class Site {
  readonly boots: string[] = [];
  readonly group: Group;
  device: Device;
  #hasPower = true;

  constructor(device: Device, monitorMs = 3_600_000, options: Partial<AgentOptions> = {}) {
    this.device = device;
    const vms = (host: SimHost): VmHostServices => this.#ports(host);
    this.group = new Group(
      HOSTS,
      [],
      [],
      { fencing: { ...FENCING, monitorMs }, vms, ...options },
      seed,
    );
    this.group.until(() => HOSTS.every((name) => this.group.runs(name)), 'all run');
    const node = this.group.node('b');
    this.#succeeds((done) => send(node, { type: 'define', vm: 'db', spec: SPEC }, done));
    this.#succeeds((done) => send(node, { type: 'start', vm: 'db', host: 'a' }, done));
    this.waits(2);
  }

  get problems(): readonly string[] {
    return ['b', 'c'].flatMap((name) => this.group.node(name).view.fencingProblems());
  }

  waits(seconds: number): void {
    this.group.world.run(this.group.world.nowUs + seconds * 1_000_000);
    assert.equal(this.group.world.violation, null);
  }

  sets(key: SettingKey, value: number): void {
    this.#succeeds((done) => this.group.node('b').settings.set(key, value, done));
  }

  drains(host: string): void {
    this.#succeeds((done) => this.group.node(host).placement.drains.drain(host, done));
  }

  awaitsDistrust(): void {
    this.group.until(() => this.problems.length === 2, 'the distrust', 20);
  }

  /** Cuts the power of a, whose links then time out. Returns whether db is booted again. */
  failsOver(): boolean {
    this.#hasPower = false;
    this.group.host('a').pause();
    this.waits(40);
    return this.boots.length > 1;
  }

  #succeeds(command: (done: Completion<unknown>) => void): void {
    const answers: Outcome<unknown>[] = [];
    command((outcome) => answers.push(outcome));
    this.group.until(() => answers.length > 0, 'an answer');
    assert.deepEqual(answers.map(refusal), ['done']);
  }

  #status(): Outcome<PowerState> {
    if (this.device === 'unreachable') return failed(new DwcpError('ERR_DWCP_TIMEOUT', 'no route'));
    if (this.device === 'unsupported')
      return failed(new DwcpError('ERR_DWCP_UNSUPPORTED', 'it needs unfencing'));
    return succeeded(this.device === 'working' && this.#hasPower ? 'on' : 'off');
  }

  #ports(host: SimHost): VmHostServices {
    const answer = <T>(done: Completion<T>, outcome: () => Outcome<T>): (() => void) => {
      if (this.device === 'hanging')
        return () => done(failed(new DwcpError('ERR_DWCP_TIMEOUT', 'killed')));
      host.after(host.random('fencing').between(1_000, 500_000), 'fencing', () => done(outcome()));
      return () => {};
    };
    return {
      check: () => null,
      lastImageEpoch: () => 0,
      open: (vm, _spec, done) => {
        const guests = this.group.agents.guests(host);
        this.boots.push(host.name);
        guests.afterStart(() => {
          const process = guests.start({ kind: 'memory', vm, pageCount: 16, epoch: 1 });
          done(succeeded(memoryGuestIn(guests, process)));
        });
      },
      fence: (_host, done) => answer(done, () => succeeded(undefined)),
      checkFenceDevice: (_host, done) => answer(done, () => this.#status()),
    };
  }
}

test('a device that calls a linked host off causes no failover, even after the other agents restart', () => {
  const site = new Site('alwaysOff');
  site.awaitsDistrust();
  assert.match(site.problems.join(), /^b will not fence a.* "off" while a was running.*,c will/);
  // An agent shows its verdict a few disk operations before it has stored it.
  site.waits(1);
  for (const name of HOSTS) site.group.host(name).crash();
  for (const name of ['b', 'c']) site.group.agents.restart(site.group.host(name));
  site.waits(40);
  assert.deepEqual([site.boots, site.problems.length], [['a'], 2]);
});

test('a device that has worked is distrusted once its host is known to have run after an "off"', () => {
  const site = new Site('working', 1_000);
  assert.deepEqual(site.problems, []);
  site.device = 'alwaysOff';
  site.awaitsDistrust();
  assert.equal(site.failsOver(), false);
});

test('a device that reports a real power loss before the link breaks stays trusted', () => {
  const site = new Site('working', 100);
  assert.deepEqual([site.failsOver(), site.problems], [true, []]);
});

test('a device whose first answer is a real power loss stays trusted', () => {
  const site = new Site('unreachable', 100);
  site.device = 'working';
  assert.deepEqual([site.failsOver(), site.problems], [true, []]);
});

test('a repaired device is trusted again within a minute, even without periodic tests', () => {
  const site = new Site('alwaysOff', 0);
  site.awaitsDistrust();
  site.device = 'working';
  site.group.until(() => site.problems.length === 0, 'the trust', 62);
  assert.equal(site.failsOver(), true);
});

test('a fence agent that needs unfencing is a problem, and causes no failover', () => {
  const site = new Site('unsupported');
  assert.match(site.problems.join(), /needs unfencing/);
  assert.equal(site.failsOver(), false);
});

test('a test that hangs is killed and becomes a warning, which clears when the device works again', () => {
  const site = new Site('hanging', 1_000);
  const { fenceWarningByHost } = site.group.node('b').view;
  site.group.until(() => fenceWarningByHost.size > 0, 'the warning');
  assert.match(fenceWarningByHost.get('a') ?? '', /fencing\.hosts\.a: killed/);
  assert.deepEqual(site.problems, []);
  site.device = 'working';
  site.group.until(() => fenceWarningByHost.size === 0, 'the end of the warning');
});

test('a failing or distrusted device is counted, and a passing failure clears within ten minutes', () => {
  const site = new Site('unreachable');
  const { view } = site.group.node('b');
  assert.deepEqual(view.failingFenceAgents(), ['a']);
  site.device = 'working';
  site.group.until(() => view.failingFenceAgents().length === 0, 'the next test', 602);
  assert.deepEqual(new Site('unsupported').group.node('b').view.failingFenceAgents(), ['a']);
});

test("the cluster's fencing times apply without a restart", () => {
  const site = new Site('working', 0, { fencing: { hosts: FENCING.hosts } });
  site.sets('fencing.monitorMs', 1_000);
  site.device = 'unreachable';
  site.group.until(() => site.group.node('c').view.failingFenceAgents().length > 0, 'a test', 5);
  site.device = 'working';
  site.sets('fencing.afterMs', 1_000);
  assert.equal(site.failsOver(), true);
});

test('the only host that knows the device fences, although it neither leads nor takes the VM', () => {
  for (const [fencer, target] of [
    ['b', 'c'],
    ['c', 'b'],
  ] as const) {
    const site = new Site('working', 0, { hasFencing: ({ name }) => name === fencer });
    site.sets('fencing.afterMs', FENCING.afterMs);
    site.drains(fencer);
    assert.deepEqual([site.failsOver(), site.boots], [true, ['a', target]]);
  }
});
