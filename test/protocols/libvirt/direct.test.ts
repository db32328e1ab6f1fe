import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  checkTmpfsSpace,
  memoryDeviceObstacle,
  obstacleToAddingSharedRam,
  withBackingFromDefinition,
  withSharedRam,
} from '../../../src/protocols/libvirt/direct/backing.ts';
import { DirectDomainSource } from '../../../src/protocols/libvirt/direct/source.ts';
import { parseXml } from '../../../src/protocols/libvirt/xml.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';

type Input = Parameters<DirectDomainSource['step']>[0];
const REPORT = { sentPages: 7, remainingBytes: 0, elapsedUs: 1, stopped: true };
const answer = (tag: 'leaveRamOut' | 'perform' | 'catchUp' | 'lastRound', more = {}): Input => {
  return { type: 'answer', tag, outcome: succeeded({ ...REPORT, ...more }) };
};

/** A switchover whose Perform has begun. `next` names the effects of an input, without timers. */
function performing() {
  const source = new DirectDomainSource('web', false, { maxDowntimeMs: 300 });
  const next = (input: Input): string[] =>
    source
      .step(input)
      .map((effect) => (effect.type === 'done' ? `done ${effect.outcome.ok}` : effect.type))
      .filter((name) => !name.endsWith('Timer'));
  assert.deepEqual(next({ type: 'stopAndCopy' }), ['execute']);
  assert.deepEqual(next(answer('leaveRamOut')), ['perform']);
  return { source, next };
}

test('the switchover pauses the VM, then sends the last pages, then the device state', () => {
  const { source, next } = performing();
  assert.deepEqual(next({ type: 'paused' }), ['lastRound']);
  assert.deepEqual(next(answer('lastRound')), ['releaseDevices']);
  assert.deepEqual(source.step(answer('perform', { sentPages: 0, staysPaused: true })), [
    { type: 'done', request: 'stopAndCopy', outcome: succeeded({ ...REPORT, staysPaused: true }) },
  ]);
});

test('a copy round that began before the VM paused is followed by a final round', () => {
  const { next } = performing();
  assert.deepEqual(next({ type: 'timer', tag: 'catchUp' }), ['round', 'execute']);
  assert.deepEqual(next({ type: 'paused' }), []);
  assert.deepEqual(next(answer('catchUp')), ['lastRound']);
});

test('the switchover fails if video memory does not converge under any allowed limit', () => {
  const { next } = performing();
  const effects = [2, 4, 6, 8].flatMap((normal) => {
    const outcome = succeeded({ status: 'active', ram: { normal, total: 4096 } });
    return next({ type: 'answer', tag: 'unsharedProgress', outcome });
  });
  assert.deepEqual(effects, [...Array(3).fill(['notPausedYet', 'execute']).flat(), 'done false']);
});

test('the VM counts as running during a catch-up round only if QEMU was still copying', () => {
  const { next } = performing();
  const progress = (status: string) =>
    next({ type: 'answer', tag: 'unsharedProgress', outcome: succeeded({ status }) });
  assert.deepEqual([progress('active'), progress('device')], [['notPausedYet'], []]);
});

test('the switchover fails if QEMU refuses a higher downtime limit', () => {
  const outcome = failed(new DwcpError('ERR_DWCP_QMP', 'refused'));
  assert.deepEqual(performing().next({ type: 'answer', tag: 'unsharedLimit', outcome }), [
    'done false',
  ]);
});

test("the switchover fails if libvirt's Perform phase ends before the last pages have arrived", () => {
  const error = new DwcpError('ERR_DWCP_GUEST_FAILED', 'cancelled');
  for (const outcome of [succeeded(REPORT), failed(error)]) {
    const { next } = performing();
    next({ type: 'paused' });
    assert.deepEqual(next({ type: 'answer', tag: 'perform', outcome }), ['done false']);
    assert.deepEqual(next(answer('lastRound')), []);
  }
});

test("after an abort, no late reply starts libvirt's Perform phase", () => {
  const source = new DirectDomainSource('web', false, { maxDowntimeMs: 300 });
  source.step({ type: 'stopAndCopy' });
  source.step({ type: 'close' });
  assert.deepEqual(source.step(answer('leaveRamOut')), []);
});

const domain = (body: string) => parseXml(`<domain>${body}</domain>`);
const [TMPFS, DISK] = [
  { path: '/ram', freeBytes: 2 ** 30 },
  { path: '/ram', freeBytes: null },
];
const SHARED = "<source type='file'/><access mode='shared'/>";

test("adding shared RAM on a tmpfs or huge pages leaves a domain's other settings unchanged", () => {
  const backed = (body: string) => domain(`<memoryBacking>${body}</memoryBacking>`);
  assert.deepEqual(withSharedRam(domain(''), TMPFS), backed(SHARED));
  const memfd = backed("<locked/><source type='memfd'/>");
  assert.deepEqual(withSharedRam(memfd, TMPFS), backed(`<locked/>${SHARED}`));
  assert.deepEqual(withSharedRam(backed('<hugepages/>'), DISK), backed(`<hugepages/>${SHARED}`));
  assert.throws(() => withSharedRam(domain(''), DISK), { hint: /dwcp doctor/ });
  assert.throws(() => checkTmpfsSpace(TMPFS, 2 ** 31), { code: 'ERR_DWCP_NO_ROOM' });
});

test('shared RAM that was added to a domain can be removed again', () => {
  for (const body of ['<locked/>', "<source type='memfd'/><access mode='shared'/>", SHARED]) {
    const definition = domain(`<memoryBacking>${body}</memoryBacking>`);
    assert.deepEqual(
      withBackingFromDefinition(withSharedRam(definition, TMPFS), definition),
      definition,
    );
  }
});

test('shared RAM is offered only to a domain that would benefit from it', () => {
  const numa = (machine: string) =>
    domain(`<os><type machine='${machine}'/></os><cpu><numa><cell/></numa></cpu>`);
  const nvdimm = domain("<devices><memory model='dimm'/><memory model='nvdimm'/></devices>");
  assert.equal(obstacleToAddingSharedRam(numa('pc-q35-10.0')), null);
  assert.match(memoryDeviceObstacle(nvdimm) ?? '', /nvdimm/);
  for (const unfit of [numa('pc-i440fx-2.12'), nvdimm, domain('<devices><shmem/></devices>')]) {
    assert.throws(() => withSharedRam(unfit, TMPFS), { code: 'ERR_DWCP_UNSUPPORTED' });
  }
});
