/** Once `cont` is on its way only QEMU may fail a resume: an operator who hears of a failure wakes the source's copy. */
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { SimRamFile } from '../../sim/hypervisor/direct/ram-file.ts';
import { SimRegion } from '../../sim/hypervisor/memory.ts';
import { resumeLeft } from '../../src/actors/migration/left-guest.ts';
import { ArrivingMemory } from '../../src/hypervisors/qemu/direct/arriving.ts';
import { QemuIncoming } from '../../src/hypervisors/qemu/incoming.ts';
import { createRegion } from '../../src/native.ts';
import type { Guest } from '../../src/ports/hypervisor.ts';
import type { QmpEvent } from '../../src/ports/qemu/process.ts';
import type { ByteReceiveEvent } from '../../src/ports/transport.ts';
import { DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { promised } from '../../src/util/promised.ts';

/** QEMU's "loaded" on the return path. */
const SHUT = Uint8Array.of(0, 1, 0, 4, 0, 0, 0, 0);
const ram = createRegion({ name: 'ram', sizeBytes: 4096 });
after(() => ram.close());
const RAM_FILE = { path: `/proc/self/fd/${ram.fd}`, sizeBytes: ram.sizeBytes };
const lostLink = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'the link to a was lost');

/** A twin that has loaded, and whose answer to `cont` the test gives. */
function loadedTwin(settle = (): void => {}) {
  let carried = (_: ByteReceiveEvent): void => {};
  let happened = (_: QmpEvent): void => {};
  let answer = (_: Error | null): void => {};
  const cont = new Promise<void>((resolve, reject) => {
    answer = (error) => (error === null ? resolve() : reject(error));
  });
  const guest = {
    settle,
    insist: () => cont,
    onExit: () => {},
    onEvent: (listener: typeof happened) => {
      happened = listener;
    },
  };
  const receiveBytes = (_: unknown, listener: typeof carried) => {
    carried = listener;
    return { close: () => {} };
  };
  const failures: DwcpError[] = [];
  const incoming = new QemuIncoming({
    waiting: { guest, qmp: { execute: () => {} }, ram: [RAM_FILE] },
    ram: { close: () => {} },
    options: {
      description: { launch: {} },
      digestKey: null,
      link: { receiveBytes, receivePages: () => ({ close: () => {} }) },
      onFailure: (error: DwcpError) => failures.push(error),
    },
  } as never);
  carried({ type: 'return', bytes: SHUT });
  happened({ name: 'MIGRATION', data: { status: 'completed' } } as never);
  const resumed = promised<Guest>((done) => incoming.resume(done));
  return { guest, resumed, failures, answer, carried };
}

test('a link that is lost while QEMU starts the guest does not fail the resume', async () => {
  const { guest, resumed, answer, carried } = loadedTwin();
  carried({ type: 'failed', error: lostLink });
  await new Promise(setImmediate);
  answer(null);
  assert.equal(await resumed, guest);
});

test('a full disk does not fail the resume of a guest that runs, and is reported', async () => {
  const { guest, resumed, answer, failures } = loadedTwin(() => {
    throw new Error('ENOSPC: no space left on device');
  });
  answer(null);
  assert.equal(await resumed, guest);
  assert.match(failures.map(({ message }) => message).join(), /ENOSPC/);
});

test('a QEMU that refuses to run fails the resume', async () => {
  const { resumed, answer } = loadedTwin();
  answer(new DwcpError('ERR_DWCP_QMP', 'Failed to get "write" lock'));
  await assert.rejects(resumed, { code: 'ERR_DWCP_QMP' });
});

test('a restarted agent believes a failed resume only of a guest that stands still', async () => {
  const resumed = (...states: string[]): Promise<Guest> => {
    const guest = {
      state: (done: (state: unknown) => void) => done(succeeded(states.shift())),
      unfence: (done: (woken: unknown) => void) =>
        done(failed(new DwcpError('ERR_DWCP_STORAGE', 'no space'))),
    };
    return promised((done) => resumeLeft(guest as never, done));
  };
  await assert.doesNotReject(resumed('paused', 'running'));
  await assert.rejects(resumed('paused', 'paused'), { code: 'ERR_DWCP_STORAGE' });
});

test('digests that were lost with their link cost only the comparison', () => {
  const ram = new SimRamFile(4);
  const digests = (): never => {
    throw lostLink;
  };
  const arriving = new ArrivingMemory(
    { holes: () => ram.holes(), region: new SimRegion(ram) } as never,
    { transferId: 1, link: { receivePages: () => ({ digests }) } } as never,
  );
  const landed = arriving.landedDigests();
  assert.throws(() => landed(0, 4), lostLink);
});
