import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { readStartTicks } from '../../src/hypervisors/process/control.ts';
import { RealQemuGuest } from '../../src/hypervisors/qemu/real/guest.ts';
import { openQmp } from '../../src/hypervisors/vmm/launch.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';

const RECORD = {
  memoryBytes: 2 ** 20,
  machine: {},
  args: [],
  sharedDisks: [],
  monitors: [],
  restoresSettings: true,
};

const directory = mkdtempSync(join(tmpdir(), 'dwcp-exit-'));
after(() => rmSync(directory, { recursive: true, force: true }));

test('the exit of a QEMU is reported once, even if its QMP socket closes before the process ends', async () => {
  const qmpPath = join(directory, 'qmp');
  const connections: Socket[] = [];
  const server = createServer((socket) => {
    connections.push(socket);
    socket.write('{"QMP":{"version":{},"capabilities":[]}}\n');
    socket.on('data', (line) => {
      const { id } = JSON.parse(String(line)) as { id: number };
      socket.write(`${JSON.stringify({ return: {}, id })}\n`);
    });
  });
  await new Promise<void>((resolve) => server.listen(qmpPath, resolve));
  // Stands in for the QEMU process, so that the process and the QMP socket can end independently.
  const child = spawn('sleep', ['60'], { stdio: 'ignore' });
  const pid = child.pid ?? assert.fail('no process');
  const startTicks = readStartTicks(pid) ?? assert.fail('no process');
  const qmp = await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} });
  const exits: (string | undefined)[] = [];
  const guest = new RealQemuGuest({
    reference: { kind: 'qemu', name: 'g', pid, startTicks, socketPath: qmpPath },
    record: { ...RECORD, qmpPath },
    runDirectory: directory,
    qmp,
  });
  guest.onExit((error) => exits.push(error?.code));
  for (const socket of connections) socket.destroy();
  await delay(100);
  assert.equal(exits.join(), '', 'the process lives');
  // A node that polls its guests meanwhile reconnects to QMP. That must not cancel the exit watch.
  server.close();
  guest.state(() => {});
  await delay(20);
  child.kill('SIGKILL');
  await until(() => exits.length > 0, 'the exit is reported');
  await delay(50);
  guest.state(() => {});
  await delay(20);
  assert.equal(exits.join(), 'ERR_DWCP_GUEST_FAILED', 'told once');
});

test("QEMU's last event is delivered even if a command meets the closed socket first", async (t) => {
  const path = join(directory, 'closing');
  const server = createServer().listen(path);
  t.after(() => server.close());
  const seen: string[] = [];
  const opening = openQmp({
    path,
    onEvent: ({ name }) => seen.push(name),
    onClose: () => seen.push('close'),
  });
  const [socket] = (await once(server, 'connection')) as [Socket];
  socket.write('{"QMP":{}}\n{"return":{},"id":1}\n');
  const qmp = await opening;
  socket.write('{"event":"SHUTDOWN"}\n');
  socket.destroy();
  await assert.rejects(Promise.any([qmp.ask('query-status'), qmp.ask('stop'), qmp.ask('cont')]));
  assert.deepEqual(seen, ['SHUTDOWN', 'close']);
});

test('the exit of a QEMU without a QMP connection is detected at the next poll of its state', async () => {
  const child = spawn('sleep', ['60'], { stdio: 'ignore' });
  const pid = child.pid ?? assert.fail('no process');
  const startTicks = readStartTicks(pid) ?? assert.fail('no process');
  const qmpPath = join(directory, 'nobody');
  const guest = new RealQemuGuest({
    reference: { kind: 'qemu', name: 'g', pid, startTicks, socketPath: qmpPath },
    record: { ...RECORD, qmpPath },
    runDirectory: directory,
    qmp: null,
  });
  const exits: (string | undefined)[] = [];
  guest.onExit((error) => exits.push(error?.code));
  child.kill('SIGKILL');
  await new Promise((resolve) => child.once('exit', resolve));
  const outcome = await new Promise<{ readonly ok: boolean }>((done) => guest.state(done));
  assert.equal(outcome.ok, false);
  assert.equal(exits.join(), 'ERR_DWCP_GUEST_FAILED');
  guest.onExit((error) => exits.push(error?.code));
  assert.equal(exits.length, 2, 'a listener that comes late is told at once');
});

test('completing the arrival of a paused VM fails if its destination QEMU has died', async () => {
  const qmpPath = join(directory, 'dead');
  const guest = new RealQemuGuest({
    // No process has this start time.
    reference: { kind: 'qemu', name: 'g', pid: process.pid, startTicks: -1, socketPath: qmpPath },
    record: { ...RECORD, qmpPath },
    runDirectory: mkdtempSync(join(directory, 'run-')),
    qmp: null,
  });
  await assert.rejects(
    toPromise((done) => guest.arrivePaused(done)),
    { code: 'ERR_DWCP_GUEST_FAILED', message: /is gone/ },
  );
});

test('resuming a VM retries until QEMU accepts the QMP connection, and gives up once the VM is detached', async () => {
  const reports: string[] = [];
  let refused = 0;
  const server = createServer((socket) => {
    if (refused < 2) {
      refused += 1;
      return void socket.destroy();
    }
    socket.write('{"QMP":{"version":{},"capabilities":[]}}\n');
    socket.on('data', (line) => {
      const { id, execute } = JSON.parse(String(line)) as { id: number; execute: string };
      reports.push(execute);
      const status = execute === 'query-status' ? 'paused' : 'none';
      socket.write(`${JSON.stringify({ return: { status }, id })}\n`);
    });
  });
  const qmpPath = join(directory, 'silent');
  await new Promise<void>((resolve) => server.listen(qmpPath, resolve));
  const child = spawn('sleep', ['60'], { stdio: 'ignore' });
  const pid = child.pid ?? assert.fail('no process');
  const startTicks = readStartTicks(pid) ?? assert.fail('no process');
  const dependencies = {
    reference: { kind: 'qemu', name: 'g', pid, startTicks, socketPath: qmpPath } as const,
    record: { ...RECORD, qmpPath },
    runDirectory: mkdtempSync(join(directory, 'run-')),
    qmp: null,
  };
  const guest = new RealQemuGuest(dependencies);
  await toPromise<void>((done) => guest.unfreeze(done));
  assert.equal(reports.at(-1), 'cont');
  guest.detach();
  refused = 0;
  const released = new RealQemuGuest(dependencies);
  const unfreezeResult = toPromise<void>((done) => released.unfreeze(done));
  released.detach();
  await assert.rejects(unfreezeResult);
  child.kill('SIGKILL');
  server.close();
});
