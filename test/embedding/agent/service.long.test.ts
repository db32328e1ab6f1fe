/** A program with `manageProcess` does all that `dwcp.service` expects of `dwcp agent`. */
import assert from 'node:assert/strict';
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { EXIT_PERMANENT_FAILURE } from '../../../src/agent/lifecycle/exit-status.ts';
import { until } from '../../util/until.ts';
import { type Host, setUpHost } from './host.ts';

const PROGRAM = fileURLToPath(new URL('./program.js', import.meta.url));
const COMMAND = fileURLToPath(new URL('../../../../bin/dwcp.js', import.meta.url));
/** Node has no datagram sockets in the Unix domain. */
const SYSTEMD = `
import socket, sys
notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
notify.bind(sys.argv[1])
print('listening', flush=True)
while True: print(notify.recv(4096).decode(), flush=True)`;

interface Watched {
  readonly child: ChildProcessWithoutNullStreams;
  readonly status: Promise<unknown>;
  prints(pattern: RegExp): Promise<unknown>;
}

function watch(host: Host, [command = '', ...args]: readonly string[], more = {}): Watched {
  const child = spawn(command, args, { env: { ...process.env, DWCP_NO_SETUP: '1', ...more } });
  const status = once(child, 'close').then(([code]) => code);
  host.defer(() => child.kill('SIGKILL') && status);
  let output = '';
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (chunk) => {
      output += chunk;
    });
  }
  const prints = (pattern: RegExp) => until(() => pattern.test(output), `the output ${pattern}`);
  return { child, status, prints };
}

async function underSystemd(host: Host, program: string, config: string) {
  const socket = join(host.directory, 'notify');
  const systemd = watch(host, ['python3', '-c', SYSTEMD, socket]);
  await systemd.prints(/listening/);
  const command = [process.execPath, program, 'agent', '--config', config];
  return { systemd, service: watch(host, command, { NOTIFY_SOCKET: socket }) };
}

for (const [name, program] of Object.entries({ 'a program': PROGRAM, 'dwcp agent': COMMAND })) {
  test(`${name} notifies systemd when ready, reloads certificates on SIGHUP and exits on SIGTERM`, async (t) => {
    const host = await setUpHost(t);
    const { systemd, service } = await underSystemd(host, program, host.config);
    await systemd.prints(/^READY=1\nSTATUS=a is ready/m);
    service.child.kill('SIGHUP');
    await service.prints(/reloaded the certificates/);
    assert.equal(await host.askName(), 'a');
    service.child.kill('SIGTERM');
    assert.equal(await service.status, 0);
    await systemd.prints(/^STOPPING=1$/m);
    await service.prints(
      program === PROGRAM ? /^\{"type":"ready"\}$.*"cleanedUp"/ms : /^a is ready: control \d+/m,
    );
  });
}

test('a program with a bad configuration tells systemd not to start it again', async (t) => {
  const host = await setUpHost(t);
  const { systemd, service } = await underSystemd(host, PROGRAM, `${host.config}.gone`);
  assert.equal(await service.status, EXIT_PERMANENT_FAILURE);
  await systemd.prints(/^STATUS=cannot read .*ENOENT/m);
});

test('a program whose agent halts exits with 1, also without systemd', async (t) => {
  const host = await setUpHost(t);
  const service = watch(host, [process.execPath, PROGRAM, host.config]);
  await service.prints(/the agent listens/);
  service.child.kill('SIGUSR2');
  await service.prints(/onStart threw: .*planted/);
  assert.equal(await service.status, 1);
});
