import assert from 'node:assert/strict';
import { test } from 'node:test';
import { calmPlan, World } from '../../sim/index.ts';
import type { OpenedPbftLog } from '../../src/ports/group/pbft-log.ts';
import type { PbftRecord } from '../../src/protocols/pbft/types.ts';
import { decodeWrites, encodeWrite } from '../../src/storage/pbft-log/frames.ts';
import { openPbftLog } from '../../src/storage/pbft-log/open.ts';

const RECORDS = ['one', 'two and more', '3'].map((text) => new TextEncoder().encode(text));

function twoWrites(): { readonly bytes: Uint8Array; readonly second: number } {
  const first = encodeWrite(0, RECORDS);
  const second = encodeWrite(first.length, RECORDS);
  return { bytes: Uint8Array.of(...first, ...second), second: first.length };
}

test('a last write that was cut short anywhere costs only what it did not bring', () => {
  const { bytes, second } = twoWrites();
  for (let length = second; length <= bytes.length; length += 1) {
    for (const cut of [bytes.slice(0, length), padded(bytes.slice(0, length), bytes.length)]) {
      const { records, isDamaged } = decodeWrites(cut);
      assert.equal(isDamaged, false, `cut at ${length}`);
      assert.deepEqual(records.slice(0, 3), RECORDS);
    }
  }
});

test('a bit that turned under a later write is never taken for the end', () => {
  const { bytes, second } = twoWrites();
  for (let at = 16; at < second; at += 1) {
    const damaged = bytes.slice();
    damaged[at] = (damaged[at] ?? 0) ^ 0x10;
    assert.equal(decodeWrites(damaged).isDamaged, true, `turned at ${at}`);
  }
});

test('what was written is there after a power loss, and a checkpoint takes the place of all before', () => {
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
