import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { type DeviceGateEvent, openDeviceGate } from '../../src/native.ts';
import { until } from '../util/until.ts';

const be32 = (value: number): Buffer => Buffer.from(value.toString(16).padStart(8, '0'), 'hex');
const be64 = (value: number): Buffer => Buffer.concat([be32(0), be32(value)]);
const str8 = (text: string): Buffer => Buffer.concat([Buffer.of(text.length), Buffer.from(text)]);
const END_OF_SECTION = [be64(0x10), Buffer.of(0x7e), be32(2)];

/** What QEMU writes while the VM runs. The page of the ROM is full of the type of the final section. */
function whileRunning(leavesRamOut: boolean): Buffer {
  const trace = (...parts: Buffer[]): Buffer[] => (leavesRamOut ? parts : []);
  const capabilities = [str8('configuration/capabilities'), be32(1), be32(1)];
  return Buffer.concat([
    ...[Buffer.from('QEVM'), be32(3), Buffer.of(7), be32(3), Buffer.from('q35')],
    ...trace(Buffer.of(5), ...capabilities, str8('x-ignore-shared')),
    ...[Buffer.of(5), str8('configuration/target-page-bits'), be32(1), be32(12)],
    ...[Buffer.of(1), be32(2), str8('ram'), be32(0), be32(4), be64(0x11000 | 0x04)],
    ...[str8('pc.ram'), be64(0x10000), ...trace(be64(0))],
    ...[str8('pc.rom'), be64(0x1000), ...trace(be64(0xc0000)), ...END_OF_SECTION],
    ...[Buffer.of(2), be32(2), be64(0x08), str8('pc.rom'), Buffer.alloc(4096, 3)],
    ...END_OF_SECTION,
  ]);
}
const WHILE_PAUSED = Buffer.concat([
  ...[Buffer.of(3), be32(2), ...END_OF_SECTION],
  ...[Buffer.of(4), Buffer.from('the state of the devices')],
]);

async function gated(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-gate-'));
  const paths = {
    listenPath: join(directory, 'qemu'),
    forwardSocketPath: join(directory, 'onward'),
  };
  const server = createServer({ allowHalfOpen: true }).listen(paths.forwardSocketPath);
  await once(server, 'listening');
  const events: DeviceGateEvent[] = [];
  const gate = openDeviceGate(paths, (event) => events.push(event));
  const [onward] = (await once(server, 'connection')) as [Socket];
  const pieces: Buffer[] = [];
  onward.on('data', (piece: Buffer) => pieces.push(piece));
  const qemu = connect(paths.listenPath).on('error', () => {});
  t.after(() => {
    gate.close();
    for (const socket of [qemu, onward]) socket.destroy();
    server.close();
    rmSync(directory, { recursive: true });
  });
  return { gate, qemu, onward, events, arrived: () => Buffer.concat(pieces) };
}

test('the gate removes the traces of x-ignore-shared from the stream, and holds back the device state until opened', async (t) => {
  const { gate, qemu, onward, events, arrived } = await gated(t);
  const plain = whileRunning(false);
  qemu.write(Buffer.concat([whileRunning(true), WHILE_PAUSED]));
  await until(() => events.length > 0 && arrived().length >= plain.length, 'the hold');
  // A reply passes the gate's thread after everything that the thread had read.
  onward.write('pong');
  assert.equal(String(await once(qemu, 'data')), 'pong');
  assert.deepEqual(arrived(), plain);
  gate.open();
  qemu.end();
  await once(onward, 'end');
  assert.deepEqual(arrived(), Buffer.concat([plain, WHILE_PAUSED]));
  assert.deepEqual(events, [{ type: 'paused', message: '' }]);
});

for (const [what, rest] of [
  ['has a section that the gate cannot follow', Buffer.concat([Buffer.of(4), WHILE_PAUSED])],
  ['ends before the pause', Buffer.alloc(0)],
] as const) {
  test(`no device state passes if the stream ${what}`, async (t) => {
    const { qemu, onward, events, arrived } = await gated(t);
    qemu.end(Buffer.concat([whileRunning(true), rest]));
    await Promise.all([once(onward, 'end'), until(() => events.length > 0, 'the failure')]);
    assert.deepEqual(
      events.map(({ type }) => type),
      ['failed'],
    );
    assert.ok(arrived().length <= whileRunning(false).length);
  });
}

test('a gate that cannot be opened does not keep its listener alive', async () => {
  setFlagsFromString('--expose-gc');
  const collectGarbage = runInNewContext('gc');
  const failToOpen = () => {
    const paths = { listenPath: '/nonexistent/qemu', forwardSocketPath: '/nonexistent/onward' };
    const listener = () => {};
    assert.throws(() => openDeviceGate(paths, listener), /No such file/);
    return new WeakRef(listener);
  };
  const listener = failToOpen();
  await until(() => {
    collectGarbage();
    return listener.deref() === undefined;
  });
});
