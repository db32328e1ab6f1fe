/** The commit follows `loaded`, so an image that is still open then could be written under a running guest. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import {
  IncomingWithDisks,
  type IncomingWithDisksParts,
} from '../../src/hypervisors/qemu/disks/incoming.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { promised } from '../../src/util/promised.ts';
import { copiedDisk, MIB } from './images.ts';

/** The memory has loaded, and the test ends the `close` of each of two disks. */
async function loading() {
  const closes = new Map<string, Completion<void>>();
  const receivers = ['vda', 'vdb'].map((name) => {
    const closed = promised<void>((done) => closes.set(name, done));
    return { offer: {}, target: { disk: copiedDisk({ name }) }, close: () => closed };
  });
  const memory = {
    loaded: (done: Completion<void>) => done(succeeded(undefined)),
    qmp: { ask: async () => [] },
  };
  const options = { description: { memoryBytes: MIB, pageBytes: 4096 } };
  const parts = { memory, receivers, options } as unknown as IncomingWithDisksParts;
  const outcomes: unknown[] = [];
  new IncomingWithDisks(parts).loaded((outcome) => outcomes.push(outcome));
  await turn();
  const close = async (name: string, error?: DwcpError): Promise<void> => {
    closes.get(name)?.(error === undefined ? succeeded(undefined) : failed(error));
    await turn();
  };
  return { outcomes, close };
}

test('a VM has not loaded until the last of its images is closed', async () => {
  for (const order of [
    ['vda', 'vdb'],
    ['vdb', 'vda'],
  ]) {
    const { outcomes, close } = await loading();
    for (const name of order) {
      assert.deepEqual(outcomes, [], `${name} is still open`);
      await close(name);
    }
    assert.deepEqual(outcomes, [succeeded(undefined)]);
  }
});

test('a VM fails to load when an image fails to close', async () => {
  const { outcomes, close } = await loading();
  const error = new DwcpError('ERR_DWCP_NO_ROOM', 'the last flush failed');
  await close('vda');
  await close('vdb', error);
  assert.deepEqual(outcomes, [failed(error)]);
});
