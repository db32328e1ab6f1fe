import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type GuardedVm, NO_DEADLINE_US } from '../../../src/ports/guard.ts';
import type { RenewCommand } from '../../../src/ports/ownership/host-lease.ts';
import { decodeCommand, encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';
import { LeaseExpiry } from '../../../src/protocols/vms/protection/expiry.ts';
import { type HolderEffect, LeaseHolder } from '../../../src/protocols/vms/protection/holder.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import { Scene } from './scene.ts';

const PROCESS = { kind: 'memory', name: 'v', pid: 7, startTicks: 1, socketPath: '' } as const;
const WATCHDOG = { kind: 'hardware', graceMs: 20_000 } as const;

function begin(log: OwnershipMachine, host: string): void {
  const bootCount = (log.lastBootOf(host)?.bootCount ?? 0) + 1;
  const nonce = buildStartNonce('0'.repeat(32), `${bootCount}`.repeat(32));
  assert.ok(log.apply({ type: 'begin', host, bootCount, nonce }).ok);
}

/** Host b runs the protected VM v, and host a watches its lease. Times are in seconds. */
class Cluster {
  readonly log = new OwnershipMachine({ initialVoters: ['a', 'b', 'c'] });
  readonly scene = new Scene();
  readonly expiry = new LeaseExpiry({ ...this.scene.known, log: () => this.log });
  readonly holder = new LeaseHolder({
    ...this.scene.known,
    self: 'b',
    log: () => this.log,
    bootCount: 1,
    hasBegun: () => this.hasBegun,
    isProtected: () => this.isProtected,
    localVms: () =>
      this.hasExited ? [] : [{ reference: { ...PROCESS, pid: this.pid }, epoch: 1 }],
  });
  pid: number = PROCESS.pid;
  hasBegun = true;
  isProtected = true;
  isCutOff = false;
  hasGuard = true;
  canPark = true;
  hasExited = false;
  isEnding = false;
  guarded: readonly GuardedVm[] = [];
  pending: RenewCommand | null = null;
  readonly events: string[] = [];
  readonly guardLists: (readonly GuardedVm[])[] = [];
  #nowUs = 0;

  constructor(inherited: readonly GuardedVm[] = [], changes: Partial<Cluster> = {}) {
    Object.assign(this, changes);
    for (const host of ['a', 'b', 'c']) begin(this.log, host);
    this.log.apply({ type: 'upgrade', host: 'a', identity: '0'.repeat(32) });
    this.log.apply({ type: 'register', vm: 'v', host: 'b' });
    this.step({ type: 'inherited', vms: inherited });
    this.expiry.poll(0);
  }

  step(input: object): void {
    for (const effect of this.holder.step({ ...input, nowUs: this.#nowUs } as never))
      this.#perform(effect);
  }

  runUntil(seconds: number): void {
    while (this.#nowUs < seconds * 1e6) {
      this.#nowUs += 500_000;
      this.step({ type: 'poll' });
      this.expiry.poll(this.#nowUs);
    }
  }

  reconnect(): void {
    this.isCutOff = false;
    const { pending } = this;
    this.pending = null;
    if (pending) this.step({ type: 'renewed', isCommitted: this.log.apply(pending).ok });
  }

  setSuspended(isSuspended: boolean): void {
    assert.ok(this.log.apply({ type: 'suspend', host: 'a', isSuspended }).ok);
  }

  claim(expiredRenewal = this.expiry.expiredRenewalOf('v') ?? 0): boolean {
    const claim = { vm: 'v', epoch: 1, host: 'a', operator: 'lease', expiredRenewal };
    return this.log.apply({ type: 'claim', ...claim }).ok;
  }

  #perform(effect: HolderEffect): void {
    if (effect.type === 'watch') {
      if (this.hasGuard) this.guarded = effect.vms;
      this.guardLists.push(effect.vms);
      const refusal = failed(new DwcpError('ERR_DWCP_UNSUPPORTED', 'no guard'));
      const answer = succeeded({ ...WATCHDOG, endingVms: this.isEnding ? [PROCESS] : [] });
      return this.step({ type: 'watched', outcome: this.hasGuard ? answer : refusal });
    }
    if (effect.type === 'renew') {
      this.pending = effect.command;
      return this.isCutOff ? undefined : this.reconnect();
    }
    this.events.push(`${effect.type} ${this.#nowUs / 1e6}`);
    if (effect.type === 'unpark') assert.ok(!this.guarded[0]?.isParked, 'the guard would kill it');
    else this.step({ type: 'parked', attempt: effect.attempt, isConfirmed: this.canPark });
  }
}

function cutOff(changes: Partial<Cluster> = {}): Cluster {
  return Object.assign(new Cluster([], changes), { isCutOff: true });
}

test('a healthy host keeps its VM covered, and its lease never expires', () => {
  const cluster = new Cluster();
  assert.ok(cluster.log.hostLeases.covers('v'));
  cluster.runUntil(100);
  assert.deepEqual(cluster.guarded, [{ reference: PROCESS, deadlineUs: 120e6, isParked: false }]);
  assert.deepEqual([cluster.events, cluster.expiry.countdownUs('v')], [[], null]);
});

test('a VM is parked before its deadline, and resumes only after a fresh renewal', () => {
  const cluster = cutOff();
  cluster.runUntil(30);
  assert.deepEqual(cluster.guarded, [{ reference: PROCESS, deadlineUs: 20e6, isParked: true }]);
  cluster.reconnect();
  assert.deepEqual(cluster.events, ['park 13.5', 'unpark 30']);
  assert.deepEqual(cluster.guarded, [{ reference: PROCESS, deadlineUs: 50e6, isParked: false }]);
});

test('the guard thaws a VM that leaves the lease before it drops it, which would kill it', () => {
  const cluster = Object.assign(new Cluster(), { isProtected: false });
  cluster.runUntil(1);
  const thawed = { reference: PROCESS, deadlineUs: NO_DEADLINE_US, isParked: false };
  assert.deepEqual([cluster.guardLists.slice(-2), cluster.events], [[[thawed], []], []]);
});

test('a VM that an earlier agent left without a deadline gets one before it is covered again', () => {
  const cluster = new Cluster([
    { reference: PROCESS, deadlineUs: NO_DEADLINE_US, isParked: false },
  ]);
  cluster.runUntil(1);
  assert.equal(cluster.log.hostLeases.covering('v')?.expiryMs, 40_000);
  assert.equal(cluster.guarded[0]?.deadlineUs, 20e6);
});

test('a renewal that is answered late counts from its sending', () => {
  const cluster = cutOff();
  cluster.runUntil(12);
  const renewal = cluster.pending ?? assert.fail('it was sent at 2.5 s');
  cluster.step({ type: 'renewed', isCommitted: cluster.log.apply(renewal).ok });
  assert.equal(cluster.guarded[0]?.deadlineUs, 22.5e6, 'the deadline');
});

test("a later process of the VM is not parked for its predecessor's deadline", () => {
  const cluster = Object.assign(cutOff(), { pid: 8 });
  cluster.runUntil(19);
  assert.deepEqual(cluster.events, []);
});

test('a VM that fails to resume is tried again after the next renewal', () => {
  const cluster = cutOff();
  cluster.runUntil(15);
  cluster.reconnect();
  cluster.step({ type: 'unparkFailed', vm: 'v' });
  cluster.runUntil(25);
  assert.deepEqual(cluster.events, ['park 13.5', 'unpark 15', 'unpark 17.5']);
});

test('a VM that could not be parked is left to the guard, and counts as gone down with its host', () => {
  const cluster = cutOff({ canPark: false });
  assert.equal(cluster.holder.isOverdue('v', 0), false);
  cluster.runUntil(19);
  assert.deepEqual(cluster.guarded, [{ reference: PROCESS, deadlineUs: 20e6, isParked: false }]);
  assert.ok(cluster.holder.isOverdue('v', 20e6));
  cluster.canPark = true;
  cluster.runUntil(20);
  assert.ok(cluster.guarded[0]?.isParked, 'parking is tried again');
});

test('a VM that dies in an outage stays in the lease until the guard has flushed its writes', () => {
  const cluster = cutOff({ canPark: false });
  cluster.runUntil(30);
  Object.assign(cluster, { hasExited: true, isEnding: true });
  cluster.runUntil(60);
  cluster.reconnect();
  assert.equal(cluster.guarded[0]?.deadlineUs, 80e6);
  cluster.runUntil(100);
  assert.ok(cluster.log.hostLeases.covers('v') && cluster.holder.mayBeGuarded('v', 1));
  cluster.isEnding = false;
  cluster.runUntil(101);
  assert.ok(!cluster.log.hostLeases.covers('v') && !cluster.holder.mayBeGuarded('v', 1));
});

test('a dead VM that has left the lease stays with the guard until its writes are flushed', () => {
  const cluster = cutOff({ canPark: false });
  cluster.hasExited = true;
  cluster.runUntil(60);
  cluster.isEnding = true;
  cluster.reconnect();
  cluster.runUntil(100);
  assert.equal(cluster.guarded[0]?.deadlineUs, NO_DEADLINE_US);
  assert.ok(cluster.holder.mayBeGuarded('v', 1));
  cluster.isEnding = false;
  cluster.runUntil(101);
  assert.deepEqual([cluster.guarded, cluster.holder.mayBeGuarded('v', 1)], [[], false]);
});

test('a lease expires after its length, the grace and a tenth, and its VM never resumes after a claim', () => {
  const cluster = cutOff();
  cluster.runUntil(43.5);
  assert.deepEqual(cluster.expiry.expiredVms(0), [], 'it has expired early');
  cluster.runUntil(44.5);
  assert.deepEqual(cluster.expiry.expiredVms(0), ['v']);
  assert.ok(cluster.claim());
  assert.equal(cluster.log.histories.get('v')?.claimedFrom, null, 'b does not count as fenced');
  cluster.reconnect();
  cluster.runUntil(60);
  assert.deepEqual([cluster.events, cluster.guarded], [['park 13.5'], []]);
});

test('a renewal or a start of the agent that comes first defeats a claim', () => {
  for (const comeBack of [
    (each: Cluster) => each.reconnect(),
    ({ log }: Cluster) => begin(log, 'b'),
  ]) {
    const cluster = cutOff();
    cluster.runUntil(50);
    const renewal = cluster.expiry.expiredRenewalOf('v');
    assert.ok(renewal);
    comeBack(cluster);
    assert.equal(cluster.claim(renewal), false);
  }
});

test('time without a leader never counts, and after a long outage the count begins again', () => {
  for (const [outageSeconds, expirySeconds] of [
    [5, 49.5],
    [12, 56.5],
    [20, 71],
    [180, 254.5],
  ] as const) {
    const cluster = cutOff();
    cluster.runUntil(30);
    cluster.scene.leader = null;
    cluster.runUntil(30 + outageSeconds);
    cluster.scene.leader = 'a';
    cluster.runUntil(expirySeconds - 0.5);
    assert.equal(cluster.expiry.expiredRenewalOf('v'), null);
    cluster.runUntil(expirySeconds + 0.5);
    assert.ok(cluster.expiry.expiredRenewalOf('v'));
  }
});

test('a shorter lease is logged with the deadline that the guard still has', () => {
  const cluster = new Cluster();
  cluster.scene.settings = { ...cluster.scene.settings, 'failover.leaseMs': 2000 };
  cluster.runUntil(2.5);
  assert.equal(cluster.log.hostLeases.covering('v')?.expiryMs, 17_500 + 20_000);
  cluster.runUntil(30);
  assert.deepEqual([cluster.log.hostLeases.covering('v')?.expiryMs, cluster.events], [22_000, []]);
});

test('an agent that stops ends its lease and touches no VM, or parks it if it has no quorum', () => {
  const healthy = new Cluster();
  healthy.step({ type: 'release' });
  assert.ok(healthy.holder.isReleased && !healthy.log.hostLeases.covers('v'));
  assert.deepEqual([healthy.events, healthy.guarded], [[], []]);

  const alone = cutOff();
  alone.step({ type: 'release' });
  assert.equal(alone.holder.isReleased, false);
  alone.runUntil(3);
  assert.ok(alone.holder.isReleased && alone.guarded[0]?.isParked);
});

test('an agent that stops waits for a guard that is restarting, but not for one that stays away', () => {
  const [restarting, gone] = [new Cluster(), new Cluster()];
  for (const cluster of [restarting, gone]) {
    cluster.hasGuard = false;
    cluster.step({ type: 'release' });
    assert.equal(cluster.holder.isReleased, false);
  }
  restarting.hasGuard = true;
  restarting.runUntil(1);
  assert.deepEqual([restarting.holder.isReleased, restarting.guarded], [true, []]);
  gone.runUntil(3);
  assert.ok(gone.holder.isReleased);
});

test('a VM stays with the guard until the log no longer covers it', () => {
  const cluster = Object.assign(cutOff(), { isProtected: false });
  cluster.runUntil(15);
  assert.equal(cluster.guarded.length, 1);
  cluster.reconnect();
  assert.deepEqual([cluster.events, cluster.guarded], [['park 13.5', 'unpark 15'], []]);
});

test('in a suspension a host disarms, and it covers its VM again afterwards', () => {
  const cluster = new Cluster();
  cluster.setSuspended(true);
  cluster.runUntil(1);
  cluster.isCutOff = true;
  cluster.runUntil(100);
  assert.deepEqual([cluster.events, cluster.guarded], [[], []]);
  cluster.reconnect();
  cluster.setSuspended(false);
  cluster.runUntil(101);
  assert.ok(cluster.log.hostLeases.covers('v'));
});

test('a host that is silent during a suspension stays armed, and gets a whole lease after it', () => {
  const cluster = cutOff();
  cluster.setSuspended(true);
  cluster.runUntil(100);
  assert.deepEqual([cluster.events, cluster.guarded.length], [['park 13.5'], 1]);
  cluster.setSuspended(false);
  cluster.runUntil(144);
  assert.deepEqual(cluster.expiry.expiredVms(0), []);
  cluster.runUntil(145);
  assert.ok(cluster.claim());
});

test('without a guard nothing is covered or parked', () => {
  const cluster = new Cluster([], { hasGuard: false });
  cluster.runUntil(60);
  assert.deepEqual([cluster.log.hostLeases.covers('v'), cluster.events], [false, []]);
  cluster.hasGuard = true;
  cluster.runUntil(61);
  assert.ok(cluster.log.hostLeases.covers('v'));
});

test("a restarted agent without a quorum parks its predecessor's VM in time", () => {
  const left = { reference: PROCESS, deadlineUs: 15e6, isParked: false };
  const cluster = new Cluster([left], { hasBegun: false });
  cluster.runUntil(20);
  assert.deepEqual(cluster.guarded, [{ ...left, isParked: true }]);
  cluster.hasBegun = true;
  cluster.runUntil(21);
  assert.deepEqual(cluster.events, ['park 8.5', 'unpark 20.5']);
});

test('a parked VM that does not answer a restarted agent at once is held as soon as it does', () => {
  const left = { reference: PROCESS, deadlineUs: 0, isParked: true };
  const cluster = new Cluster([left], { hasBegun: false, canPark: false });
  cluster.canPark = true;
  cluster.runUntil(5);
  assert.deepEqual([cluster.events, cluster.guarded], [['park 0', 'park 0.5'], [left]]);
});

test('the log refuses late renewals, and keeps the leases in its snapshots', () => {
  const { log } = new Cluster();
  const vms = [{ vm: 'v', epoch: 1 }];
  const renewal = {
    type: 'renew',
    host: 'b',
    bootCount: 1,
    sequence: 3,
    expiryMs: 9,
    vms,
  } as const;
  assert.deepEqual(decodeCommand(encodeCommand(renewal)), renewal);
  assert.ok(log.apply(renewal).ok);
  assert.ok(!log.apply({ ...renewal, sequence: 2, vms: [] }).ok);
  assert.ok(!log.apply({ ...renewal, sequence: 4, bootCount: 0 }).ok);
  const copy = new OwnershipMachine({ initialVoters: ['a', 'b', 'c'] });
  copy.restore(log.encode());
  assert.deepEqual(copy.hostLeases.covering('v'), log.hostLeases.covering('v'));
  assert.equal(copy.hostLeases.covering('v')?.expiryMs, 9);
});
