import assert from 'node:assert/strict';
import type { LinkCommand } from '../../../src/actors/link/reports.ts';
import type { CodecPolicy } from '../../../src/ports/transport.ts';
import { onWorld, SECOND_US, streamsOf, ups, type World } from './links-world.ts';

const WILL_SEND: LinkCommand = { type: 'willSend', bytes: 2 ** 30 };
const RAW: CodecPolicy = { kind: 'raw' };
const GIGABIT: CodecPolicy = { kind: 'adaptive', wireBytesPerSec: 118e6 };

/** A link with default settings, whose probes find `probedBytesPerSec`. */
function linkOf(world: World, probedBytesPerSec: number) {
  const auto = { mode: 'auto', streams: 'auto' } as const;
  const a = world.start('a', ['b'], auto);
  world.start('b', ['a'], auto);
  world.until(() => streamsOf(a) === 4);
  const { bulk, link } = ups(a).at(-1) ?? assert.fail('the link is up');
  /** For each probe, the policy under which it let the first pages go. */
  const probes: CodecPolicy[] = [];
  bulk.probe = (bytes) => ({
    progress: () => ({ deliveredBytes: bytes, rates: [probedBytesPerSec] }),
    close: () => probes.push(bulk.codecPolicy()),
  });
  const after = (command: LinkCommand): CodecPolicy => {
    link.tell(command);
    world.run(SECOND_US / 10);
    return bulk.codecPolicy();
  };
  return { bulk, probes, after };
}

function limit(bytesPerSec: number): LinkCommand {
  return { type: 'setMaxBandwidth', bytesPerSec, configuredBytesPerSec: bytesPerSec };
}

onWorld(
  'a 1 Gbit/s link is probed once before its first large transfer, and then encodes pages',
  (world) => {
    const { probes, after } = linkOf(world, 118e6);
    assert.deepEqual(after({ type: 'willSend', bytes: 2 ** 20 }), RAW, 'too small for a probe');
    after(WILL_SEND);
    assert.deepEqual(probes, [GIGABIT]);
    world.run(5 * SECOND_US);
    assert.deepEqual([after(WILL_SEND), probes.length], [GIGABIT, 1]);
  },
);

onWorld('a fast link sends raw pages until a transfer shows that it has become slow', (world) => {
  const { bulk, probes, after } = linkOf(world, 1180e6);
  after(WILL_SEND);
  assert.deepEqual(probes, [RAW]);
  const idle = bulk.pathFacts();
  const sinceUs = world.nowUs;
  bulk.pathFacts = () => {
    const passedUs = world.nowUs - sinceUs;
    const ackedBytes = idle.ackedBytes + 118 * passedUs;
    return { ...idle, ackedBytes, busyUs: passedUs * idle.streams };
  };
  bulk.writePipe({ transferId: 1, epoch: 1, windowBytes: 2 ** 16, onFailure: () => {} });
  world.run(SECOND_US);
  assert.deepEqual([after(WILL_SEND), probes.length], [GIGABIT, 1]);
});

onWorld(
  'a low bandwidth limit turns on page encoding at once, unless the link is forced to datacenter mode',
  (world) => {
    const { probes, after } = linkOf(world, 1180e6);
    const limited = { kind: 'adaptive', wireBytesPerSec: 30e6 };
    assert.deepEqual(after(limit(30e6)), limited);
    assert.deepEqual([after(WILL_SEND), probes], [limited, []]);
    assert.deepEqual(after({ type: 'setMode', policy: 'datacenter' }), RAW);
    assert.deepEqual(after({ type: 'setMode', policy: 'auto' }), limited);
    assert.deepEqual(after(limit(0)), RAW);
    const cpuCap = {
      type: 'setMaxBandwidth',
      bytesPerSec: 30e6,
      configuredBytesPerSec: 0,
    } as const;
    assert.deepEqual(after(cpuCap), RAW);
  },
);

onWorld(
  'encoding forced by a migration that does not converge stays on until that migration ends',
  (world) => {
    const { after } = linkOf(world, 1180e6);
    const forced = { kind: 'adaptive' };
    after({ type: 'press', migrationId: 'm1', what: 'compress', done: () => {} });
    assert.deepEqual(after({ type: 'setMode', policy: 'datacenter' }), forced);
    assert.deepEqual(after({ type: 'release', migrationId: 'm2' }), forced);
    assert.deepEqual(after({ type: 'release', migrationId: 'm1' }), RAW);
  },
);

onWorld('forced encoding is turned off when the connection is lost', (world) => {
  const { bulk, after } = linkOf(world, 1180e6);
  after({ type: 'press', migrationId: 'm1', what: 'compress', done: () => {} });
  world.crash('b');
  world.run(SECOND_US);
  assert.deepEqual(bulk.codecPolicy(), RAW);
});
