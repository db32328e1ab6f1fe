/** Three candidacies on the log's real rules, with clocks that drift, and a log that is slow or stuck. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { LeaseChange, LeaseRecord } from '../../../src/ports/ownership/collections.ts';
import { Candidacy, type CandidacyEvent } from '../../../src/protocols/elections/candidacy.ts';
import { Leases } from '../../../src/protocols/ownership/collections/leases.ts';
import { fc } from '../../util/fast-check.ts';

const TICK_MS = 10;

interface Traits {
  readonly rate: number;
  readonly ttlMs: number;
}

class Host {
  readonly core: Candidacy;
  readonly tokens: number[] = [];
  readonly proposed: LeaseChange[] = [];
  canSend = true;
  canReceive = true;
  isInTerm = false;
  isRunning = false;
  hasEnded = false;
  readonly #world: World;
  readonly #name: string;
  readonly #rate: number;
  #applied: LeaseRecord | null = null;
  #waiting: LeaseChange | null = null;
  #sent: { change: LeaseChange; sentUs: number; sequence: number; isLogged: boolean } | null = null;

  constructor(world: World, host: string, { rate, ttlMs }: Traits) {
    this.#world = world;
    this.#name = host;
    this.#rate = rate;
    this.core = new Candidacy({ host, name: 'job', ttlMs });
    this.step({ type: 'check' });
  }

  get #nowUs(): number {
    return Math.floor(this.#world.nowMs * 1000 * this.#rate);
  }

  /** The core gets a step only for news, or at the time for which it has asked. */
  tick(): void {
    if (this.#nowUs >= (this.core.wakeAtUs ?? Infinity)) this.step({ type: 'check' });
    if (this.canReceive) this.#applyLease();
    if (this.#sent === null && this.#waiting !== null) {
      const sequence = this.proposed.push(this.#waiting);
      this.#sent = { change: this.#waiting, sentUs: this.#nowUs, sequence, isLogged: false };
      this.#waiting = null;
    } else if (this.canSend && this.#sent?.isLogged === false) {
      const { change, sequence } = this.#sent;
      const host = this.#name;
      this.#world.leases.apply({ type: 'leases', host, bootCount: 1, sequence, changes: [change] });
      this.#sent.isLogged = true;
    }
  }

  returns(hasFailed: boolean): void {
    if (!this.isRunning) return;
    this.isRunning = false;
    this.step({ type: 'returned', hasFailed });
  }

  step(event: CandidacyEvent): void {
    for (const effect of this.core.step({ ...event, nowUs: this.#nowUs, lease: this.#applied })) {
      assert.ok(!this.hasEnded, 'an effect after the end');
      if (effect.type === 'propose') this.#waiting = effect.change;
      if (effect.type === 'abort') this.isInTerm = false;
      if (effect.type === 'end') {
        assert.ok(!this.isInTerm && !this.isRunning, 'the end comes last');
        this.hasEnded = true;
      }
      if (effect.type === 'begin') {
        assert.ok(!this.isRunning, 'the callback runs twice at once');
        assert.ok(this.#world.holders().length === 0, 'two terms overlap');
        assert.ok(this.#world.hosts.every(({ tokens }) => tokens.every((t) => t < effect.token)));
        this.tokens.push(effect.token);
        this.isInTerm = true;
        this.isRunning = true;
      }
    }
  }

  #applyLease(): void {
    const lease = this.#world.leases.get('job');
    if (lease !== this.#applied) {
      this.#applied = lease;
      this.step({ type: 'check' });
    }
    if (this.#sent?.isLogged !== true) return;
    const { change, sentUs, sequence } = this.#sent;
    this.#sent = null;
    const isApplied = lease?.host === this.#name && lease.sequence === sequence;
    this.step({ type: 'answered', change, isApplied, sentUs });
  }
}

class World {
  readonly leases = new Leases({ clusterId: () => 'c', forcedRecoveryCount: () => 0 });
  readonly hosts: readonly Host[];
  nowMs = 0;

  constructor(traits: readonly Traits[]) {
    this.hosts = traits.map((each, at) => new Host(this, `${at}`, each));
  }

  host(at: number): Host {
    return this.hosts[at] ?? assert.fail();
  }

  holders(): readonly Host[] {
    return this.hosts.filter(({ isInTerm }) => isInTerm);
  }

  run(forMs: number): void {
    for (const untilMs = this.nowMs + forMs; this.nowMs < untilMs; this.nowMs += TICK_MS) {
      for (const host of this.hosts) host.tick();
    }
  }
}

const MISHAPS = {
  cutOff: (host: Host) => Object.assign(host, { canSend: false, canReceive: false }),
  deaf: (host: Host) => Object.assign(host, { canReceive: false }),
  mute: (host: Host) => Object.assign(host, { canSend: false }),
  heal: (host: Host) => Object.assign(host, { canSend: true, canReceive: true }),
  returns: (host: Host) => host.returns(false),
  throws: (host: Host) => host.returns(true),
  withdraws: (host: Host) => host.step({ type: 'withdraw' }),
};

const PLAIN: Traits = { rate: 1, ttlMs: 3000 };

test('leadership terms never overlap under random faults, and a stable leader emerges once the faults end', () => {
  const traits = fc.record({
    rate: fc.constantFrom(0.96, 1, 1.04),
    ttlMs: fc.constantFrom(1000, 3000),
  });
  const mishap = fc.constantFrom(...Object.values(MISHAPS));
  const steps = fc.array(fc.tuple(mishap, fc.nat(2), fc.nat(4000)), { size: 'medium' });
  fc.assert(
    fc.property(fc.tuple(traits, traits, traits), steps, (all, plan) => {
      const world = new World(all);
      for (const [happen, at, thenMs] of plan) {
        happen(world.host(at));
        world.run(thenMs);
      }
      for (const host of world.hosts) MISHAPS.heal(host);
      for (let round = 0; round < 35; round += 1) {
        for (const host of world.hosts) host.returns(false);
        world.run(1000);
      }
      const [holder] = world.holders();
      if (holder === undefined) return assert.ok(world.hosts.every(({ hasEnded }) => hasEnded));
      const terms = holder.tokens.length;
      world.run(10_000);
      assert.deepEqual([holder.isInTerm, holder.tokens.length], [true, terms]);
    }),
    { numRuns: 300 },
  );
});

test('a lease renewal counts from when it was sent, however late its reply arrives', () => {
  const world = new World([PLAIN, PLAIN]);
  world.run(500);
  MISHAPS.deaf(world.host(0));
  world.run(2000);
  Object.assign(world.host(0), { canReceive: true, canSend: false });
  world.run(100);
  MISHAPS.cutOff(world.host(0));
  world.run(900);
  assert.deepEqual(world.holders(), [world.host(0)]);
  world.run(1000);
  assert.deepEqual(world.holders(), [world.host(1)]);
});

test('the leader renews its lease three times per TTL, and a waiting candidate proposes only once', () => {
  const world = new World([PLAIN, { ...PLAIN, ttlMs: 100 }]);
  world.run(30_500);
  assert.deepEqual(
    world.hosts.map(({ proposed }) => proposed.length),
    [31, 1],
  );
});

test('a leader that withdraws hands over when its callback returns, or after half a second at most', () => {
  for (const cleanUpMs of [200, 5000]) {
    const world = new World([PLAIN, PLAIN]);
    world.run(1500);
    MISHAPS.withdraws(world.host(0));
    world.run(Math.min(cleanUpMs, 500));
    assert.deepEqual(world.holders(), []);
    if (cleanUpMs < 500) world.host(0).returns(false);
    world.run(100);
    assert.deepEqual([world.host(1).isInTerm, world.host(0).hasEnded], [true, cleanUpMs < 500]);
  }
});

test('a leader callback that keeps throwing is retried after 1, 2, 4 seconds and so on, up to 30', () => {
  const world = new World([PLAIN]);
  const host = world.host(0);
  world.run(100);
  for (const seconds of [1, 2, 4, 8, 16, 30, 30]) {
    host.returns(true);
    world.run(seconds * 1000);
    assert.equal(host.isInTerm, false);
    world.run(100);
    assert.equal(host.isInTerm, true);
  }
});
