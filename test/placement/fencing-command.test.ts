import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { FENCING_OPTIONS } from '../../src/actors/options/vm-settings.ts';
import { readStartTicks } from '../../src/hypervisors/process/control.ts';
import { checkFenceDevice, powerOff, runFencingCommand } from '../../src/system/fencing-command.ts';
import { validateInput } from '../../src/util/input/validate.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-fencing-'));
after(() => rmSync(directory, { recursive: true }));

/** A fence agent that notes its arguments and input, and prints its input. */
function deviceWith(statusCode: number) {
  const agent = join(directory, `agent-${statusCode}`);
  const script = `input=$(cat); echo $# $input | tee -a $0.calls >&2; case $input in *=status) exit ${statusCode}; esac`;
  writeFileSync(agent, `#!/bin/sh\n${script}\n`, { mode: 0o700 });
  return { agent, password: 'hunter2', lanplus: true };
}

function run(...command: readonly string[]): Promise<void> {
  return toPromise((done) => runFencingCommand(command, 'b', done));
}

test('a fencing command must be an argument list with a program and the @HOST@ placeholder', () => {
  for (const input of ['off @HOST@', ['true'], ['', '@HOST@']])
    assert.equal(FENCING_OPTIONS.command.safeParse(input).success, false);
});

test('a fencing command succeeds only with exit status 0', async () => {
  await run('test', '@HOST@', '=', 'b');
  await assert.rejects(run('sh', '-c', 'echo no route >&2; exit 3'), /sh ended with 3: no route/);
  await assert.rejects(run('/no/such/program'), /ENOENT/);
  await assert.rejects(run('/dev/null/program'), /ENOTDIR/);
});

test('a fencing command that is killed at its timeout counts as failed', async () => {
  const killed = toPromise<void>((done) => runFencingCommand(['sleep', '600'], 'b', done)());
  await assert.rejects(killed, /sleep timed out/);
});

test("a fencing command's child processes end when the agent is killed", async () => {
  const pidFile = join(directory, 'pid');
  const command = [
    'sh',
    '-c',
    `sleep 600 & echo $! > ${pidFile}.new; mv ${pidFile}.new ${pidFile}; wait`,
  ];
  const program = `
    import { runFencingCommand } from '${new URL('../../src/system/fencing-command.js', import.meta.url)}';
    runFencingCommand(${JSON.stringify(command)}, 'b', () => {});
    console.log('started');`;
  const agent = spawn(process.execPath, ['--input-type=module', '-e', program]);
  await new Promise((resolve) => agent.stdout.once('data', resolve));
  await until(() => existsSync(pidFile));
  const isAlive = () => readStartTicks(Number(readFileSync(pidFile, 'utf8'))) !== null;
  assert.ok(isAlive());
  agent.kill('SIGKILL');
  await until(() => !isAlive());
});

test('a fence agent gets its options on standard input, and must confirm a power-off', async () => {
  const device = deviceWith(2);
  assert.equal(await toPromise((done) => checkFenceDevice(device, done)), 'off');
  await toPromise((done) => powerOff(device, done));
  const calls = ['metadata', 'status', 'metadata', 'off', 'status'].map(
    (action) => `0 ${action === 'metadata' ? '' : 'password=hunter2 lanplus=1 '}action=${action}\n`,
  );
  assert.equal(readFileSync(`${device.agent}.calls`, 'utf8'), calls.join(''));
  await assert.rejects(
    toPromise((done) => powerOff(deviceWith(0), done)),
    /not confirmed off/,
  );
  await assert.rejects(
    toPromise((done) => powerOff(deviceWith(1), done)),
    /ended with 1: .* password=\*\*\* /,
  );
});

/** A fence agent that reports "on", and keeps its last input. */
function agentWith(name: string, metadata: string): string {
  const agent = join(directory, name);
  const script = `cat > $0.input; echo '<resource-agent>${metadata}</resource-agent>'`;
  writeFileSync(agent, `#!/bin/sh\n${script}\n`, { mode: 0o700 });
  return agent;
}

test('an option that is off is sent only if its default is on, however it is spelled', async () => {
  const flags = ['a_b', 'c', 'd'].map(
    (name) => `<parameter name="${name}"><content type="boolean"/></parameter>`,
  );
  const lanplus = '<parameter name="lanplus"><content type="boolean" default="1"/></parameter>';
  const agent = agentWith('flags', `<parameters>${flags.join('')}${lanplus}</parameters>`);
  const device = { agent, 'a-b': 'No', c: 0, d: false, undeclared: false, lanplus: false, plug: 0 };
  assert.equal(await toPromise((done) => checkFenceDevice(device, done)), 'on');
  assert.equal(readFileSync(`${agent}.input`, 'utf8'), 'lanplus=0\nplug=0\naction=status\n');
});

test('a fence agent that needs unfencing is refused before it is told anything', async () => {
  const agent = agentWith('fabric', '<actions><action name="on" automatic="1"/></actions>');
  await assert.rejects(
    toPromise((done) => powerOff({ agent }, done)),
    { code: 'ERR_DWCP_UNSUPPORTED' },
  );
  assert.equal(readFileSync(`${agent}.input`, 'utf8'), 'action=metadata\n');
});

test('fence agent options that set an action or are malformed are refused, without the password in the error', () => {
  const device = { agent: 'fence_ipmilan', password: 'hunter2' };
  assert.deepEqual(FENCING_OPTIONS.hosts.parse({ a: device }), { a: device });
  for (const flaw of [
    { action: 'reboot' },
    { ip: 'x\naction=off' },
    { agent: '' },
    { plug: 1.1 },
  ]) {
    assert.throws(
      () => validateInput(FENCING_OPTIONS.hosts, 'hosts', { a: { ...device, ...flaw } }),
      {
        message: 'hosts is not valid',
      },
    );
  }
});
