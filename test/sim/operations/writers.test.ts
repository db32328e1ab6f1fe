/** Stray writers in the scenario `operations`. Each story fails the checker once a guard is taken out. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { storageOf } from '../../../sim/hypervisor/disk/storage.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { LocalWriters } from '../../../src/actors/vms/writers/local.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { playStory, untilVmsRun } from './story.ts';

/** Starts `db` again while another host has a stray writer on its disk. `meanwhile` comes before the start. */
function outcome(meanwhile: (op: Operator, other: string) => Script<unknown>): string | null {
  return playStory({ features: ['sharedDisk'] }, function* (op) {
    const { world, copies, journal, agents } = op.site;
    yield* untilVmsRun(op);
    const owner = op.hostOf('db') ?? assert.fail();
    const other = world.hostAt((owner.index + 1) % world.hosts.length);
    const writer = { pid: 7, images: copies.of('db')[0]?.process.block.images ?? [] };
    storageOf(other).strayWriters.add(writer);
    yield* op.sleep(6);
    assert.deepEqual(agents.node(owner)?.view.hostRecordOf(other.name)?.vmProblems, [
      { vm: 'db', cause: 'secondCopy' },
    ]);
    journal.record('strayReported', other, { writer });
    yield* op.run(owner, { type: 'stop', vm: 'db', force: true });
    yield* meanwhile(op, other.name);
    const started = yield* op.run(owner, { type: 'start', vm: 'db', host: owner.name });
    world.violate('story', started.ok ? 'started' : started.error.message);
  });
}

function* powerOff(op: Operator, host: string): Script {
  op.site.machine(op.site.world.hostNamed(host)).powerOff(600_000_000, false);
  yield* op.sleep(6);
}

test('a second copy is reported, and prevents a start', (t) => {
  const story = (): string | null => outcome((op) => op.sleep(0));
  assert.match(story() ?? '', /^story: .*process 7 \(qemu\) .* writes to its disk/);
  t.mock.method(LocalWriters.prototype, 'writersOf', function* () {
    yield (done: (outcome: unknown) => void) => done(succeeded(undefined));
    return [];
  });
  assert.match(story() ?? '', /^one-writer: db booted/);
});

test('a silent host blocks the volume that it reported, until it is confirmed off', () => {
  assert.match(outcome(powerOff) ?? '', /^story: .*when that host last reported/);
  const confirmed = outcome(function* (op, host) {
    yield* powerOff(op, host);
    op.site.agents.node(op.agents[0] ?? assert.fail())?.vms.writers.forgetReportOf(host, () => {});
    yield* op.sleep(2);
  });
  assert.equal(confirmed, 'story: started');
});
