/** A real swtpm whose record is damaged. A process with QEMU's arguments stands in for its VM. */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { swtpmsListeningAt } from '../../src/hypervisors/qemu/tpm/find-swtpm.ts';
import {
  killAgentStartedSwtpm,
  killSwtpmOfQemu,
  makeTpmStateCurrent,
} from '../../src/hypervisors/qemu/tpm/record.ts';
import { TpmState } from '../../src/hypervisors/qemu/tpm/state.ts';
import { isListening } from '../../src/hypervisors/vmm/find-process.ts';
import { until } from '../util/until.ts';

const withSwtpm = { skip: spawnSync('swtpm', ['--version']).status !== 0 && 'swtpm is missing' };

async function damaged(t: TestContext) {
  const runDirectory = mkdtempSync(join(tmpdir(), 'dwcp-tpm-record-'));
  const socket = join(runDirectory, 'socket');
  const state = TpmState.create(runDirectory, '2.0');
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
  const isAlive = (): boolean => swtpmsListeningAt(socket).length > 0;
  return { runDirectory, socket, state, isAlive, pid: qemu.pid ?? assert.fail() };
}

test(
  "with a damaged tpm.json, a VM's TPM state can still be marked current, and is marked outdated when the VM leaves",
  withSwtpm,
  async (t) => {
    const { runDirectory, socket, state, isAlive, pid } = await damaged(t);
    assert.throws(() => makeTpmStateCurrent(runDirectory, pid, 'db'), /tpm\.json: it is damaged/);
    const client = connect(socket).on('error', () => {});
    t.after(() => client.destroy());
    await once(client, 'connect');
    await until(() => swtpmsListeningAt(socket)[0]?.hasClient === true, 'swtpm has its client');
    makeTpmStateCurrent(runDirectory, pid, 'db');
    assert.ok(state.isCurrent);
    await killSwtpmOfQemu(runDirectory, pid, true);
    assert.deepEqual([isAlive(), state.isMarkedOutdated], [false, true]);
  },
);

test(
  'with a damaged tpm.json, dwcp still stops the swtpm that it started for the VM, and leaves others running',
  withSwtpm,
  async (t) => {
    const [ended, other] = [await damaged(t), await damaged(t)];
    await killAgentStartedSwtpm(ended.runDirectory);
    assert.deepEqual([ended.isAlive(), other.isAlive()], [false, true]);
  },
);
