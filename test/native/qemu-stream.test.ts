import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { gunzipSync } from 'node:zlib';
import { type QemuStreamSummary, roundTripQemuStream } from '../../src/native.ts';

const DIRECTORY = 'test/native/qemu-streams';
const PIECES = [1, 7, 4096, 65_537];

interface Scripts {
  readonly CAPTURES: Readonly<Record<string, { readonly reads: boolean }>>;
  capture(qemu: unknown, options: unknown): Promise<readonly Uint8Array[]>;
  findQemu(): unknown;
}

function kept(name: string): Uint8Array {
  return gunzipSync(readFileSync(join(DIRECTORY, name)));
}

/**
 * Checks that reading in small and in large pieces gives the same stream and the same statistics.
 */
function roundTrip(bytes: Uint8Array, pieces: readonly number[] = PIECES): QemuStreamSummary {
  const isMain = Buffer.from(bytes.subarray(0, 4)).toString('latin1') === 'QEVM';
  const accounts = pieces.map((piece) =>
    roundTripQemuStream(bytes, piece, isMain ? 'main' : 'multifd'),
  );
  const [first] = accounts;
  assert.ok(first !== undefined);
  for (const account of accounts) {
    assert.ok(Buffer.from(account.bytes).equals(bytes), 'byte for byte');
    assert.deepEqual({ ...account, bytes: null }, { ...first, bytes: null });
  }
  return first;
}

test('captured QEMU migration streams are parsed and re-serialized byte for byte, however the input is split', () => {
  for (const name of readdirSync(DIRECTORY)) roundTrip(kept(name));
});

test('the parser reads all RAM records, and leaves only the device state after them unparsed', () => {
  const account = roundTrip(kept('q35-return-path.0.gz'));
  assert.equal(account.ramEnded, true);
  assert.equal(account.opaqueReason, 'device state, which is not parsed');
  assert.equal(account.blocks['pc.ram'], 16 * 2 ** 20);
  const ramPages = Object.values(account.blocks).reduce((sum, bytes) => sum + bytes / 4096, 0);
  assert.ok(account.pages + account.zeroPages >= ramPages, 'every page was sent at least once');
  assert.ok(account.pages >= 48, 'the pattern in the guest is 48 pages that are not zero');
});

test('the parser distinguishes several RAM blocks by name', () => {
  const { blocks } = roundTrip(kept('q35-blocks.0.gz'));
  assert.equal(blocks['d0'], 16 * 2 ** 20);
  assert.equal(blocks['0000:00:01.0/vga.vram'], 2 ** 20);
});

test('multifd channels are parsed up to their last packet', () => {
  const accounts = [1, 2].map((channel) => roundTrip(kept(`q35-multifd-zlib.${channel}.gz`)));
  assert.deepEqual(
    accounts.map(({ opaqueBytes }) => opaqueBytes),
    [0, 0],
  );
  assert.ok(accounts.some(({ pages, zeroPages }) => pages + zeroPages > 128));
});

for (const [name, section] of [
  ['q35-virtio-mem.0.gz', 'virtio-mem-device-early'],
  ['q35-bitmaps.0.gz', 'dirty-bitmap'],
] as const) {
  test(`the parser gets past a ${section} section, but stops at one of another version or layout`, () => {
    const bytes = Buffer.from(kept(name));
    assert.equal(roundTrip(bytes).ramEnded, true);
    // The instance and the version follow the name.
    const bodyAt = bytes.indexOf(section) + section.length + 8;
    const [head, body] = [bytes.subarray(0, bodyAt - 1), bytes.subarray(bodyAt)];
    for (const versionAndNewField of [[2], [1, 0, 0, 0, 0, 0, 0, 0, 0]]) {
      const account = roundTrip(Buffer.concat([head, Buffer.from(versionAndNewField), body]));
      assert.match(account.opaqueReason ?? '', /section of unknown length/);
      assert.equal(account.pages + account.zeroPages, 0);
    }
  });
}

test('a stream truncated anywhere in its first records is re-serialized unchanged', () => {
  const bytes = kept('q35-blocks.0.gz');
  for (let length = 0; length < 1500; length += 1) roundTrip(bytes.subarray(0, length), [5]);
});

test('a stream with a corrupted byte is re-serialized unchanged, and parsing often stops early', () => {
  const bytes = kept('q35-blocks.0.gz');
  let isUnread = 0;
  for (let at = 0; at < 1200; at += 1) {
    const damaged = Buffer.from(bytes.subarray(0, 8192));
    damaged[at] = (damaged[at] ?? 0) ^ 0x55;
    if (roundTrip(damaged, [4096]).opaqueBytes > 0) isUnread += 1;
  }
  assert.ok(isUnread > 300, `${isUnread} of 1200`);
});

test('streams captured from the installed QEMU parse as expected for each set of devices and capabilities', async () => {
  const load = async (name: string): Promise<unknown> =>
    await import(pathToFileURL(`scripts/${name}`).href);
  const { CAPTURES, capture } = (await load('qemu-capture.mjs')) as Scripts;
  const { findQemu } = (await load('qemu.mjs')) as Scripts;
  const qemu = findQemu();
  for (const [name, options] of Object.entries(CAPTURES)) {
    const [main, ...channels] = await capture(qemu, options);
    assert.ok(main !== undefined, name);
    const account = roundTrip(main, [65_537]);
    assert.equal(account.ramEnded, options.reads, `${name}: ${account.opaqueReason}`);
    for (const bytes of channels) assert.equal(roundTrip(bytes, [65_537]).opaqueBytes, 0, name);
    if (name.includes('multifd')) assert.ok(channels.length >= 2, name);
  }
});
