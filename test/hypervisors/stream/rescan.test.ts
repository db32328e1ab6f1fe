/** The rescan for missed writes in the relays that leave pages in the stream. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { writeSync } from 'node:fs';
import { test } from 'node:test';
import { openDeviceGate, openQemuSource } from '../../../src/native.ts';
import type { RamRescan } from '../../../src/ports/vmm/ram.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { until } from '../../util/until.ts';
import { dial, rescanOf } from './ends.ts';
import {
  addressOfBlock,
  Loader,
  record,
  socketPath,
  startFakeQemu,
  streamOf,
} from './fake-qemu.ts';

type OpenRelay = (
  listenPath: string,
  onwardPath: string,
  rescan: RamRescan,
  messages: string[],
) => { close(): void };

const RELAYS: Record<string, OpenRelay> = {
  "the source's relay": (listenPath, nonPageStreamPath, rescan, messages) =>
    openQemuSource({ listenPath, nonPageStreamPath, splitBlocks: null, rescan }, ({ message }) =>
      messages.push(message),
    ),
  'the device gate': (listenPath, forwardSocketPath, rescan, messages) => {
    const gate = openDeviceGate({ listenPath, forwardSocketPath, rescan }, ({ type, message }) =>
      type === 'paused' ? gate.open() : messages.push(message),
    );
    return gate;
  },
};

for (const [relayName, open] of Object.entries(RELAYS)) {
  test(`${relayName} adds exactly the pages that changed after QEMU sent them`, async (t) => {
    const sent = Array.from({ length: 777 }, (_, page) =>
      record('vram', page, page < 400 ? randomBytes(PAGE_BYTES) : undefined),
    );
    const blocks = { rom: 1, vram: sent.length };
    const source = new Loader(t).push(streamOf(blocks, sent));
    const { fd, sizeBytes } = source.blocks.get('vram') ?? assert.fail();
    const changed = Array.from({ length: 300 }, (_, index) => {
      const [page, content] = [776 - 2 * index, randomBytes(PAGE_BYTES)];
      writeSync(fd, content, 0, PAGE_BYTES, page * PAGE_BYTES);
      return record('vram', page, content);
    });
    const address = addressOfBlock(fd);
    const [qemu, path] = [startFakeQemu(t), socketPath(t)];
    const relay = open(path, qemu.path, rescanOf([{ name: 'vram', address, sizeBytes }]), []);
    t.after(() => relay.close());
    dial(t, path).end(source.bytes);
    await once(await qemu.socket, 'end');
    assert.ok(qemu.loader.bytes.equals(streamOf(blocks, [...sent, ...changed])));
  });

  test(`${relayName} passes no device state if it cannot read a block to rescan`, async (t) => {
    const [qemu, path] = [startFakeQemu(t), socketPath(t)];
    const messages: string[] = [];
    const rescan = rescanOf([{ name: 'vram', address: 0n, sizeBytes: PAGE_BYTES }]);
    const relay = open(path, qemu.path, rescan, messages);
    t.after(() => relay.close());
    const ended = once(await qemu.socket, 'end');
    dial(t, path).write(streamOf({ vram: 1 }, [record('vram', 0)]));
    await until(() => messages.length > 0, 'it has failed');
    relay.close();
    await ended;
    assert.match(messages.join(), /is unreadable/);
    assert.equal(qemu.loader.devices.length, 0);
  });
}
