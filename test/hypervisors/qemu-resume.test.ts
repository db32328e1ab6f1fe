/**
 * Once `cont` has been sent, a resume may fail only on QEMU's own error. An operator who sees a
 * failure will resume the source's copy.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimRamFile } from '../../sim/hypervisor/direct/ram-file.ts';
import { SimRegion } from '../../sim/hypervisor/memory.ts';
import { resumeRecoveredGuest } from '../../src/actors/migration/guest-operations.ts';
import { ArrivingMemory } from '../../src/hypervisors/vmm/direct/arriving.ts';
import type { Guest } from '../../src/ports/hypervisor.ts';
import { DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';

const lostLink = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'the link to a was lost');

test('a restarted agent reports a resume error only if the VM is still paused afterwards', async () => {
  const resumed = (...states: string[]): Promise<Guest> => {
    const guest = {
      state: (done: (state: unknown) => void) => done(succeeded(states.shift())),
      unfreeze: (done: (woken: unknown) => void) =>
        done(failed(new DwcpError('ERR_DWCP_STORAGE', 'no space'))),
    };
    return toPromise((done) => resumeRecoveredGuest(guest as never, done));
  };
  await assert.doesNotReject(resumed('paused', 'running'));
  await assert.rejects(resumed('paused', 'paused'), { code: 'ERR_DWCP_STORAGE' });
});

test("if the link is lost, reading the received pages' digests fails at verification, not earlier", () => {
  const ram = new SimRamFile(4);
  const digestTable = (): never => {
    throw lostLink;
  };
  const arriving = new ArrivingMemory(
    { region: new SimRegion(ram) } as never,
    { transferId: 1, link: { receivePages: () => ({ digestTable }) } } as never,
  );
  const receivedDigests = arriving.receivedDigests();
  assert.throws(() => receivedDigests(0, 4), lostLink);
});
