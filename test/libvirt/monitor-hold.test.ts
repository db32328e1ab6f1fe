import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { holdMonitor } from '../../src/hypervisors/libvirt/real/monitor-hold.ts';
import { identifyProcess } from '../../src/hypervisors/process/control.ts';

/** Like QEMU, it listens on several sockets, and greets whoever connects. */
const QEMU = `
  for (const path of process.argv.slice(1))
    require('node:net').createServer((client) => client.write('hello')).listen(path);
  console.log('listening');
`;

test("a held monitor outlives its process until it is released, and QEMU's other sockets do not", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-monitor-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const [agentPath, monitorPath] = [join(directory, 'agent.sock'), join(directory, 'monitor.sock')];
  const qemu = spawn(process.execPath, ['--eval', QEMU, agentPath, monitorPath]);
  t.after(() => qemu.kill('SIGKILL'));
  await once(qemu.stdout, 'data');
  const id = identifyProcess(qemu.pid ?? 0) ?? assert.fail();
  assert.equal(holdMonitor(id), null, 'a socket that only listens is no monitor');
  const [agent, monitor] = [connect(agentPath), connect(monitorPath)];
  await Promise.all([once(agent, 'data'), once(monitor, 'data')]);

  const release = holdMonitor(id) ?? assert.fail('the monitor was not found');
  qemu.kill('SIGKILL');
  await Promise.all([once(agent, 'close'), once(qemu, 'close')]);
  assert.equal(monitor.readableEnded, false);
  release();
  await once(monitor, 'close');
  assert.equal(holdMonitor(id), null);
});
