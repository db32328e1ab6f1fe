/**
 * Roll-outs on complete simulated agents, which keep migrating a guest in a circle and are killed
 * in between.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimAgents } from '../../sim/agents/agents.ts';
import { calmPlan, type SimHost, World } from '../../sim/index.ts';
import { BASE_PROTOCOLS } from '../../src/actors/assembly/spawn.ts';
import { NodeFlags } from '../../src/actors/rollout/flags.ts';
import type { FlagStatus, RolloutOrder } from '../../src/ports/rollout.ts';
import type { Completion, Outcome } from '../../src/util/errors.ts';

const flag = 'encoding-v3';
const parameters = { soakMs: 15_000, minMoves: 5, tolerancePercent: 200 };

class Group {
  readonly world: World;
  readonly #flags = new Map<SimHost, NodeFlags>();
  readonly #agents: SimAgents;
  #migrationCount = 0;

  constructor(hosts = ['a', 'b', 'c']) {
    this.world = new World({ seed: 1, plan: calmPlan, hosts, clients: [] });
    this.#agents = new SimAgents(this.world, {
      protocols: (host) => {
        const flags = new NodeFlags(host.name);
        this.#flags.set(host, flags);
        return [...BASE_PROTOCOLS, flags.protocol];
      },
    });
    for (const host of this.world.hosts) this.#agents.boot(host);
    this.pass(2);
    this.#agents.launch(this.world.hostAt(0), {
      kind: 'memory',
      vm: 'vm',
      pageCount: 16,
      epoch: 1,
    });
    this.pass(1);
    this.order({ type: 'start', flag, terms: parameters });
    this.pass(0.1);
  }

  pass(seconds: number): void {
    this.world.run(this.world.nowUs + seconds * 1e6);
    assert.equal(this.world.violation, null);
  }

  status(host = this.world.hostAt(0)): FlagStatus {
    return this.#flags.get(host)?.status(flag) ?? assert.fail();
  }

  expect(phase: string, percent: number, hostsOn: number): void {
    const all = this.world.hosts.map((host) => this.status(host));
    for (const { rollout } of all) {
      assert.deepEqual(
        [rollout?.phase, rollout?.percent],
        [phase, percent],
        JSON.stringify(rollout),
      );
    }
    assert.equal(all.filter(({ value }) => value).length, hostsOn);
  }

  order(order: RolloutOrder, at = 0): void {
    const host = this.world.hostAt(at);
    this.#ask((done) => this.#flags.get(host)?.order(order, `operator-${host.name}`, done));
  }

  /** Five moves from each host; `bytesPerSecIfOn` is the planted slowdown. */
  circle(bytesPerSecIfOn = 0): void {
    for (let left = 15; left > 0; left -= 1) {
      const from = this.world.hostAt(this.#migrationCount);
      this.#migrationCount += 1;
      const maxBandwidth = this.status(from).value ? bytesPerSecIfOn : 0;
      const options = {
        to: this.world.hostAt(this.#migrationCount).name,
        maxBandwidth,
        maxDowntimeMs: 10_000,
      };
      const migration = {
        guestName: 'vm',
        migrationId: `m${this.#migrationCount}`,
        transferId: this.#migrationCount,
        options,
      };
      this.#ask((done) =>
        this.#agents.node(from)?.actor.tell({ type: 'migrate', ...migration, done }),
      );
      this.pass(0.05);
    }
  }

  changeToPbft(): void {
    const change = { type: 'consensus', engine: 'pbft' } as const;
    const node = this.#agents.node(this.world.hostAt(0));
    this.#ask((done) => node?.changes.tell({ type: 'change', change, done }));
    this.pass(2);
  }

  restart(hosts: readonly SimHost[]): void {
    for (const host of hosts) host.crash();
    this.pass(1);
    for (const host of hosts) {
      host.restart();
      this.#agents.boot(host);
    }
  }

  killLeaderAndAwaitVerdict(): void {
    const leads = (host: SimHost) =>
      this.#agents.node(host)?.ownership.group().leader === host.name;
    const before = this.status().rollout?.decisions.length ?? 0;
    this.restart([this.world.hosts.find(leads) ?? assert.fail()]);
    this.world.run(
      this.world.nowUs + 20e6,
      () => (this.status().rollout?.decisions.length ?? 0) > before,
    );
    this.pass(2);
  }

  #ask(ask: (done: Completion<unknown>) => void): void {
    const answers: Outcome<unknown>[] = [];
    ask((outcome) => answers.push(outcome));
    this.world.run(this.world.nowUs + 30e6, () => answers.length > 0);
    const [answer = assert.fail('no answer')] = answers;
    if (!answer.ok) throw answer.error;
  }
}

test('a roll-out advances through 10, 50 and 100% although the leader is lost at each step', () => {
  const group = new Group();
  group.expect('soaking', 10, 1);
  group.circle();
  group.killLeaderAndAwaitVerdict();
  group.expect('soaking', 50, 2);
  group.circle();
  group.killLeaderAndAwaitVerdict();
  group.expect('completed', 100, 3);
});

test('an injected slowdown reverts a roll-out, and the rollback survives restarts', () => {
  const group = new Group();
  group.circle(100_000);
  group.restart(group.world.hosts);
  group.pass(3);
  assert.match(group.status().rollout?.evidence ?? '', /on: 5 migrations.*off: 10 migrations/);
  group.killLeaderAndAwaitVerdict();
  group.expect('rolledBack', 0, 0);
  group.restart(group.world.hosts);
  group.pass(3);
  group.expect('rolledBack', 0, 0);
});

test('a roll-out pauses if no migrations occur, and a host partitioned during its abort learns of the abort later', () => {
  const group = new Group();
  group.pass(17);
  group.expect('paused', 10, 1);
  assert.throws(() => group.order({ type: 'start', flag }), /is paused/);
  group.order({ type: 'promote', flag });
  group.world.network.cut([0], false, 1);
  assert.throws(() => group.order({ type: 'promote', flag }), { code: 'ERR_DWCP_NO_QUORUM' });
  group.order({ type: 'abort', flag }, 1);
  group.world.network.cut([0], false, -1);
  group.pass(10);
  group.expect('aborted', 0, 0);
  group.order({ type: 'clear', flag });
  assert.deepEqual(group.status(), { flag, value: true, reason: 'DEFAULT', rollout: null });
});

test('a roll-out survives a switch to PBFT, after which its commands need two voters', () => {
  const group = new Group(['a', 'b', 'c', 'd']);
  for (const type of ['start', 'abort'] as const) group.order({ type, flag: 'pbft' });
  assert.throws(() => group.changeToPbft(), /the flag "pbft" is off on a/);
  group.order({ type: 'clear', flag: 'pbft' });
  group.changeToPbft();
  assert.throws(() => group.order({ type: 'promote', flag }), { code: 'ERR_DWCP_CONSENT' });
  assert.throws(() => group.order({ type: 'abort', flag }, 1), { code: 'ERR_DWCP_CONSENT' });
  group.expect('soaking', 10, 1);
  group.order({ type: 'promote', flag }, 2);
  group.pass(1);
  group.expect('soaking', 50, 2);
});
