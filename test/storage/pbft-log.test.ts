import assert from 'node:assert/strict';
import { test } from 'node:test';
import { calmPlan, World } from '../../sim/index.ts';
import type { OpenedPbftLog } from '../../src/protocols/pbft/log-storage.ts';
import type { PbftRecord } from '../../src/protocols/pbft/types.ts';
import { decodeWrites, encodeWrite } from '../../src/storage/pbft-log/frames.ts';
import { openPbftLog } from '../../src/storage/pbft-log/open.ts';

const RECORDS = ['one', 'two and more', '3'].map((text) => new TextEncoder().encode(text));

function twoWrites(): { readonly bytes: Uint8Array; readonly second: number } {
  const first = encodeWrite(0, RECORDS);
  const second = encodeWrite(first.length, RECORDS);
  return { bytes: Uint8Array.of(...first, ...second), second: first.length };
}

test('truncating the last write at any point loses only the records that were not fully written', () => {
  const { bytes, second } = twoWrites();
  for (let length = second; length <= bytes.length; length += 1) {
    for (const cut of [bytes.slice(0, length), padded(bytes.slice(0, length), bytes.length)]) {
      const { records, isDamaged } = decodeWrites(cut);
      assert.equal(isDamaged, false, `cut at ${length}`);
      assert.deepEqual(records.slice(0, 3), RECORDS);
    }
  }
});

test('a partial last write counts as torn, not corrupt, whichever of its sectors reached the disk', () => {
  const records = [700, 30, 900].map((length) => new Uint8Array(length).fill(7));
  for (let firstBytes = 1; firstBytes <= 512; firstBytes += 1) {
    const first = encodeWrite(0, [new Uint8Array(firstBytes).fill(5)]);
    const whole = Uint8Array.of(...first, ...encodeWrite(first.length, records));
    for (let lost = 1; lost < 2 ** 5; lost += 1) {
      const isLost = (at: number) => at >= first.length && (lost >> (at >> 9)) % 2 === 1;
      const read = decodeWrites(whole.map((byte, at) => (isLost(at) ? 0 : byte)));
      assert.equal(read.isDamaged, false, `sectors ${lost} after ${firstBytes} bytes`);
      assert.deepEqual(read.records.slice(1), records.slice(0, read.records.length - 1));
    }
  }
});

test('a blank sector in a checkpoint counts as corruption, even if no write follows', () => {
  const checkpoint = encodeWrite(0, [new Uint8Array(2000).fill(7)]);
  assert.equal(decodeWrites(checkpoint.fill(0, 512, 1024)).isDamaged, true);
});

test('a flipped bit in the last write counts as corruption', () => {
  const { bytes } = twoWrites();
  bytes.set([0x7f], bytes.length - 1);
  assert.equal(decodeWrites(bytes).isDamaged, true);
});

test('a flipped bit before a later write is never mistaken for the end of the log', () => {
  const { bytes, second } = twoWrites();
  for (let at = 16; at < second; at += 1) {
    const damaged = bytes.slice();
    damaged[at] = (damaged[at] ?? 0) ^ 0x10;
    assert.equal(decodeWrites(damaged).isDamaged, true, `turned at ${at}`);
  }
});

test('written records survive a power loss, and a checkpoint replaces all earlier records', () => {
  const world = new World({ seed: 1, plan: calmPlan, hosts: ['a'], clients: [] });
  const host = world.hostNamed('a');
  const open = (): OpenedPbftLog => {
    let opened: OpenedPbftLog | null = null;
    openPbftLog(host.disk, (outcome) => {
      assert.ok(outcome.ok, outcome.ok ? '' : outcome.error.message);
      opened = outcome.value;
    });
    world.run(world.nowUs + 1_000_000, () => opened !== null);
    assert.ok(opened);
    return opened;
  };
  const write = (
    { log }: OpenedPbftLog,
    records: readonly PbftRecord[],
    replaces: boolean,
  ): void => {
    let isDone = false;
    log.write(records, replaces, (outcome) => {
      isDone = outcome.ok;
    });
    world.run(world.nowUs + 1_000_000, () => isDone);
    assert.ok(isDone);
  };
  const restart = (): OpenedPbftLog => {
    host.crash();
    host.restart();
    return open();
  };
  const batch = { type: 'batch', bytes: new Uint8Array([1, 2]) } as const;
  write(open(), [{ type: 'closed', view: 2 }, batch], false);
  const second = restart();
  assert.deepEqual(second.records, [{ type: 'closed', view: 2 }, batch]);
  write(second, [{ type: 'closed', view: 3 }], false);
  write(second, [{ type: 'stable', certificate: null, state: new Uint8Array([7]) }], true);
  write(second, [{ type: 'closed', view: 4 }], false);
  assert.deepEqual(restart().records, [
    { type: 'stable', certificate: null, state: new Uint8Array([7]) },
    { type: 'closed', view: 4 },
  ]);
});

function padded(bytes: Uint8Array, length: number): Uint8Array {
  const longer = new Uint8Array(length);
  longer.set(bytes);
  return longer;
}
