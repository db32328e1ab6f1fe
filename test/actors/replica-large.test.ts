/** A state of megabytes is hashed later than it is taken, and a long log is applied with pauses. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { answer, answered, ReplicaWorld, SECOND_US } from './replica-world.ts';

const COMMAND_BYTES = 50_000;

function write(world: ReplicaWorld, count: number): void {
  const leader = world.leader();
  const all = Array.from({ length: count }, (_, at) =>
    world.propose(leader, `${at}`.padEnd(COMMAND_BYTES, 'x')),
  );
  world.await('the answers', () => answered(all));
  all.forEach(answer);
}

test('a lagging replica installs a large snapshot, and loads it after a restart', () => {
  const limits = { snapshotEveryEntries: 30, keptTailEntries: 0 };
  const world = new ReplicaWorld(3, { log: 'durable', limits });
  const lagging = world.follower();
  world.crash(lagging);
  write(world, 40);
  world.run(SECOND_US);
  for (const step of ['installs', 'loads']) {
    world.restart(lagging);
    world.await(step, () => world.bootOf(lagging).application.commands.length === 40);
    world.assertSame();
    const files = Object.keys(world.host(lagging).disk.durableState());
    assert.match(files.join(), /30-\w+\.snapshot/);
    world.crash(lagging);
  }
  world.end();
});

test('a restarted replica applies a long log in bounded batches', () => {
  const world = new ReplicaWorld(1, { log: 'durable' });
  write(world, 100);
  world.crash('host-0');
  world.restart('host-0');
  const { commands } = world.bootOf('host-0').application;
  let [seen, most] = [0, 0];
  world.await('all are applied', () => {
    most = Math.max(most, commands.length - seen);
    seen = commands.length;
    return seen === 100;
  });
  assert.ok(most * COMMAND_BYTES <= 2 * 2 ** 20, `${most} commands at once`);
  world.end();
});
