/** What docs/internals/cluster.md claims of membership and records, one fault at a time. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SteadyFleet } from '../../../sim/fleet/steady-fleet.ts';
import type { MembershipMessage } from '../../../src/protocols/membership/types.ts';

const HOSTS = 24;

function settled(options: ConstructorParameters<typeof SteadyFleet>[2] = {}): SteadyFleet {
  const fleet = new SteadyFleet(HOSTS, 1, options);
  assert.ok(fleet.secondsUntil(() => fleet.isSettled(), 60) < 15);
  return fleet;
}

test('an idle host sends two membership messages per second, and none carries a signature', () => {
  const sent: MembershipMessage[] = [];
  const fleet = settled({ onSend: (message) => sent.push(message) });
  fleet.run(15);
  sent.length = 0;
  fleet.run(10);
  assert.equal(Math.round(sent.length / HOSTS), 20);
  assert.deepEqual(
    sent.filter(({ proof }) => proof !== null),
    [],
  );
});

test('all hosts mark a crashed host as dead and its record as stale, and its restart reverses both', () => {
  const fleet = settled();
  const [host, reader] = [fleet.world.hostAt(3), fleet.world.hostAt(4)];
  const records = fleet.records.cores.get(reader.name) ?? assert.fail();
  const isStale = () =>
    records.isStale(records.get(host.name) ?? assert.fail(), reader.clock.nowUs());
  host.crash();
  assert.ok(fleet.secondsUntil(() => fleet.allReport(host.name, 'dead'), 60) < 15);
  assert.equal(isStale(), false);
  assert.ok(fleet.secondsUntil(isStale, 100) < 3 * HOSTS);
  host.restart();
  fleet.boot(host);
  assert.ok(fleet.secondsUntil(() => fleet.isSettled(), 60) < 15);
  assert.equal(isStale(), false);
});

test('packet loss, a one-way partition or a 5 s pause does not get a host declared dead', () => {
  const fleet = settled();
  fleet.lose(0.3);
  fleet.run(60);
  fleet.lose(0);
  for (let from = 1; from < HOSTS; from += 3) fleet.world.network.addLoss(from, 0, 10_000);
  fleet.world.hostAt(5).pause();
  fleet.run(5);
  fleet.world.hostAt(5).resume();
  fleet.run(45);
  assert.ok(fleet.world.network.lost > 1_000);
  assert.deepEqual(fleet.watch.deaths, []);
});

test('when one host of 100 pauses for 5 s each minute, none is declared dead and no other is suspected', () => {
  const fleet = new SteadyFleet(100, 1, { recordHostsMax: 0 });
  const others = fleet.world.hosts.slice(5).map(({ name }) => name);
  fleet.run(20);
  for (const host of fleet.world.hosts.slice(0, 5)) {
    host.pause();
    fleet.run(5);
    host.resume();
    const accuses = () => others.some((name) => fleet.core(host.name)?.healthOf(name) !== 'alive');
    assert.equal(fleet.secondsUntil(accuses, 55), Number.POSITIVE_INFINITY);
  }
  assert.deepEqual(fleet.watch.deaths, []);
});

test('100 hosts that start in the same second agree on the membership list within 20 s', () => {
  const fleet = new SteadyFleet(100, 1);
  assert.ok(fleet.secondsUntil(() => fleet.isSettled(), 60) <= 20);
});

test('two partitions that declared each other dead merge again, and stale messages have no effect', () => {
  const sent: MembershipMessage[] = [];
  const fleet = settled({ onSend: (message) => sent.push(message) });
  const half = Array.from({ length: HOSTS / 2 }, (_, index) => index);
  fleet.world.network.cut(half, false, 1);
  fleet.run(600);
  assert.equal(fleet.core('host-0')?.healthOf(`host-${HOSTS - 1}`), 'dead');
  fleet.world.network.cut(half, false, -1);
  assert.ok(fleet.secondsUntil(() => fleet.isSettled(), 120) < 60);
  const statements = sent.flatMap((message) => message.statements);
  const message = { type: 'gossip', incarnation: 0, proof: null, digest: 0, statements } as const;
  const nowUs = fleet.world.hostAt(0).clock.nowUs();
  assert.deepEqual(
    fleet.core('host-0')?.step({ type: 'received', from: 'host-1', message, nowUs }),
    [],
  );
});
