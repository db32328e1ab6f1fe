/** A swtpm's record and state under faults. A process with QEMU's arguments stands in for its VM. */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { isListening } from '../../src/hypervisors/process/find.ts';
import { swtpmsListeningAt } from '../../src/hypervisors/qemu/tpm/find-swtpm.ts';
import {
  killAgentStartedSwtpm,
  killSwtpmOfQemu,
  makeTpmStateCurrent,
  writeTpmRecord,
} from '../../src/hypervisors/qemu/tpm/record.ts';
import { TpmState } from '../../src/hypervisors/qemu/tpm/state.ts';
import { storage } from '../../src/hypervisors/storage/storage.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';

const withSwtpm = { skip: spawnSync('swtpm', ['--version']).status !== 0 && 'swtpm is missing' };

async function damaged(t: TestContext) {
  const runDirectory = mkdtempSync(join(tmpdir(), 'dwcp-tpm-record-'));
  const socket = join(runDirectory, 'socket');
  const state = await TpmState.create(runDirectory, '2.0');
  writeFileSync(state.file, 'keys');
  writeFileSync(join(runDirectory, 'tpm.json'), '');
  const places = ['--tpmstate', `dir=${state.path}`, '--ctrl', `type=unixio,path=${socket}`];
  const swtpm = spawn('swtpm', ['socket', '--tpm2', ...places]);
  const tpm = ['-chardev', `socket,id=c,path=${socket}`, '-tpmdev', 'emulator,id=t,chardev=c'];
  const qemu = spawn('sh', ['-c', 'read line', ...tpm]);
  t.after(() => {
    for (const each of [swtpm, qemu]) each.kill('SIGKILL');
    rmSync(runDirectory, { recursive: true });
  });
  await until(() => isListening(socket), 'swtpm listens');
  const isAlive = async (): Promise<boolean> => (await swtpmsListeningAt(socket)).length > 0;
  return { runDirectory, socket, state, isAlive, pid: qemu.pid ?? assert.fail() };
}

test(
  "with a damaged tpm.json, a VM's TPM state can still be marked current, and is marked outdated when the VM leaves",
  withSwtpm,
  async (t) => {
    const { runDirectory, socket, state, isAlive, pid } = await damaged(t);
    await assert.rejects(makeTpmStateCurrent(runDirectory, pid, 'db'), /tpm\.json: it is damaged/);
    const client = connect(socket).on('error', () => {});
    t.after(() => client.destroy());
    await once(client, 'connect');
    await until(
      async () => (await swtpmsListeningAt(socket))[0]?.hasClient === true,
      'swtpm has its client',
    );
    await makeTpmStateCurrent(runDirectory, pid, 'db');
    assert.ok(await state.isCurrent());
    await killSwtpmOfQemu(runDirectory, pid, true);
    assert.deepEqual([await isAlive(), await state.isMarkedOutdated()], [false, true]);
  },
);

test(
  'with a damaged tpm.json, dwcp still stops the swtpm that it started for the VM, and leaves others running',
  withSwtpm,
  async (t) => {
    const [ended, other] = [await damaged(t), await damaged(t)];
    await killAgentStartedSwtpm(ended.runDirectory);
    assert.deepEqual([await ended.isAlive(), await other.isAlive()], [false, true]);
  },
);

/** The state and record of a swtpm that has ended. */
async function recorded(t: TestContext) {
  const runDirectory = mkdtempSync(join(tmpdir(), 'dwcp-tpm-record-'));
  t.after(() => rmSync(runDirectory, { recursive: true }));
  const state = await TpmState.create(runDirectory, '2.0');
  writeFileSync(state.file, 'keys');
  const ended = { pid: spawnSync('true').pid, startTicks: 0 };
  const settings = { version: '2.0', keys: [], handsOverLock: false } as const;
  writeTpmRecord(runDirectory, { ...settings, process: ended, statePath: state.path });
  return { runDirectory, state, pid: ended.pid };
}

test('a slow flush delays making a TPM state current, and a kill meanwhile does not remove the state', async (t) => {
  const { runDirectory, state, pid } = await recorded(t);

  let killed: Promise<void> | undefined;
  const killDuringFlush = async (): Promise<void> => {
    killed = killSwtpmOfQemu(runDirectory, pid, false);
    await Promise.race([killed, once(spawn('sleep', ['0.1']), 'exit')]);
  };
  t.mock.method(storage, 'syncPath', killDuringFlush, { times: 1 });
  await makeTpmStateCurrent(runDirectory, pid, 'db');
  await killed;
  assert.ok(await state.isCurrent());
});

test('a TPM state that the VM leaves while its storage hangs is marked outdated once that answers', async (t) => {
  const { runDirectory, state, pid } = await recorded(t);
  await makeTpmStateCurrent(runDirectory, pid, 'db');
  const hang = async (): Promise<never> => {
    throw new DwcpError('ERR_DWCP_STORAGE', 'no answer', { errno: 'ETIMEDOUT' });
  };
  t.mock.method(storage, 'readlink', hang, { times: 1 });
  let hasEnded = false;
  void killSwtpmOfQemu(runDirectory, pid, true).then(() => {
    hasEnded = true;
  });
  await until(() => hasEnded, 'the kill ends');
  assert.ok(await state.isMarkedOutdated());
});
