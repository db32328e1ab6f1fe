import assert from 'node:assert/strict';
import {
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { refusePassthroughTpm } from '../../src/hypervisors/qemu/tpm/arguments.ts';
import { withArrivingTpm } from '../../src/hypervisors/qemu/tpm/arrival.ts';
import { checkTpmBoot } from '../../src/hypervisors/qemu/tpm/boot.ts';
import { TpmState } from '../../src/hypervisors/qemu/tpm/state.ts';
import { readSwtpmArguments } from '../../src/hypervisors/vmm/swtpm-arguments.ts';
import { tpmParametersSchema } from '../../src/ports/qemu/tpm.ts';
import { WarningCollector } from '../../src/protocols/migration/warnings.ts';

const root = mkdtempSync(join(tmpdir(), 'dwcp-tpm-'));
after(() => rmSync(root, { recursive: true, force: true }));
const newDirectory = (): string => mkdtempSync(join(root, 'state-'));
const stateIn = (directory: string) => readFileSync(join(directory, 'tpm2-00.permall'), 'utf8');
const PARAMETERS = {
  version: '2.0',
  identity: null,
  keys: [],
  handsOverLock: false,
  permissions: {},
} as const;

function argumentsFor(directory: string): readonly string[] {
  return ['-chardev', `socket,id=c,path=${directory}/s`, '-tpmdev', 'type=emulator,id=t,chardev=c'];
}

async function generation(directory: string, content: string): Promise<TpmState> {
  const state = await TpmState.create(directory, '2.0');
  writeFileSync(state.file, content);
  return state;
}

test('the TPM state file shows only the copy marked current, and aborted or outdated copies are removed', async () => {
  const directory = newDirectory();
  const source = await generation(directory, 'source');
  await source.makeCurrent('vm', false);
  await (await generation(directory, 'aborted')).removeIfUnused();
  const destination = await generation(directory, 'destination');
  assert.equal(stateIn(directory), 'source');
  await destination.makeCurrent('vm', true);
  writeFileSync(source.file, 'late write of the old copy');
  await source.markOutdated();
  for (const state of [source, destination]) await state.removeIfUnused();
  assert.equal(stateIn(directory), 'destination');
  assert.ok(!(await destination.isMarkedOutdated()) && !existsSync(source.path));
  assert.equal(readdirSync(directory).length, 2);
});

test("an incoming migration backs up an unknown TPM state at its path, and is refused if the state is another VM's", async () => {
  const directory = newDirectory();
  writeFileSync(join(directory, 'tpm2-00.permall'), 'unknown');
  const collector = new WarningCollector();
  const arrive = (vm: string) =>
    withArrivingTpm({
      vm,
      args: argumentsFor(directory),
      runDirectory: root,
      parameters: { ...PARAMETERS, statePath: directory },
      // The checks are over by the time that the account is needed, so no swtpm has to start.
      account: () => Promise.reject(new Error('admitted')),
      workingDirectory: '/',
      allowed: {},
      isDryRun: true,
      warnings: collector,
    });
  await assert.rejects(arrive('first'), /admitted/);
  assert.match(
    String(collector.warningsForSource?.warnings),
    /a TPM state that dwcp does not know/,
  );
  await (await generation(directory, 'arrived')).makeCurrent('first', false);
  const kept = readdirSync(directory).find((name) => name.includes('.before-')) ?? '';
  assert.equal(readFileSync(join(directory, kept), 'utf8'), 'unknown');
  await assert.rejects(arrive('second'), /that of "first" at the destination/);
  await assert.rejects(
    () => checkTpmBoot('second', argumentsFor(directory), true),
    /belongs to "first"/,
  );
});

test("a symlink in a TPM state directory, which the VM's user controls, is not written through", async () => {
  const state = await generation(newDirectory(), 'state');
  const other = join(newDirectory(), 'other');
  writeFileSync(other, 'untouched');
  symlinkSync(other, join(state.path, 'vm'));
  await state.makeCurrent('vm', false);
  assert.deepEqual([readFileSync(other, 'utf8'), await state.vm()], ['untouched', 'vm']);
});

test('a VM does not start with a missing, outdated or encrypted TPM state', async () => {
  const directory = newDirectory();
  const check = () => checkTpmBoot('vm', argumentsFor(directory), false);
  await assert.rejects(check, /has no TPM state/);
  const state = new TpmState(directory, '1.2');
  writeFileSync(state.file, Buffer.from([2, 1, 0, 10, 0, 0]));
  assert.equal((await check())?.currentState?.version, '1.2');
  await state.markOutdated();
  await assert.rejects(check, /out of date/);
  writeFileSync(state.file, Buffer.from([2, 1, 0, 10, 0, 1]));
  await assert.rejects(check, /is encrypted/);
});

test("swtpm's version, state directory and keys are read from each syntax of its options", () => {
  const read = (line: string) => readSwtpmArguments(line.split(' '), '/cwd', '/default');
  assert.deepEqual(read('swtpm socket --tpm2 --tpmstate=dir=tpm/,mode=0600 --key fd=3'), {
    version: '2.0',
    statePath: '/cwd/tpm',
    keys: ['key'],
    handsOverLock: false,
  });
  assert.equal(read('swtpm socket --tpmstate backend-uri=dir:///a').statePath, '/a');
  assert.equal(read('swtpm socket --tpmstate backend-uri=file:///a').statePath, null);
  assert.equal(read('swtpm socket -d').statePath, '/default');
});

test('a passthrough TPM is refused, and so is a peer\'s TPM state path that is relative or contains ".."', () => {
  const args = ['-tpmdev', 'passthrough,id=t,path=/dev/tpmrm0'];
  assert.throws(() => refusePassthroughTpm('vm', args), /passthrough TPM \(\/dev\/tpmrm0\)/);
  assert.ok(tpmParametersSchema.safeParse({ ...PARAMETERS, statePath: '/a' }).success);
  for (const statePath of ['a', '/a/../b'])
    assert.ok(!tpmParametersSchema.safeParse({ ...PARAMETERS, statePath }).success);
});
