import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { accessSync, constants, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { cgroupMountPoint } from '../../src/hypervisors/process/control-group.ts';
import { launchQemu } from '../../src/hypervisors/vmm/launch.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-launch-'));
after(() => rmSync(directory, { recursive: true, force: true }));

const AHEAD = ['-object', 'memory-backend-memfd,id=ram0,size=64M,share=on,prealloc=on'];

function lacksGroups(): string | false {
  try {
    accessSync(cgroupMountPoint() ?? '/nowhere', constants.W_OK);
    return false;
  } catch {
    return 'no writable cgroup v2';
  }
}

test('a QEMU that preallocates RAM is in its own cgroup before it starts executing', {
  skip: lacksGroups(),
}, async () => {
  // The fake QEMU prints its cgroup and exits, and the launch error quotes that output.
  const qemu = { binary: 'sh', args: ['-c', 'exec grep ^0:: /proc/self/cgroup'], env: {} };
  const launching = launchQemu(qemu, AHEAD, directory);
  // Block this process, so that it cannot move the child to its cgroup yet. A child that failed to
  // wait would print this process's cgroup.
  execFileSync(process.execPath, ['--eval', '']);
  await assert.rejects(
    launching,
    /QEMU did not start: 0::(?:\/dwcp-guests\/\d+|.*\/dwcp-guest-\d+-\w+\.scope)$/,
  );
});

test('a missing QEMU binary gives ERR_DWCP_QEMU_MISSING, with or without RAM preallocation', async () => {
  const qemu = { binary: join(directory, 'no-qemu'), args: [], env: {} };
  for (const args of [[], AHEAD]) {
    await assert.rejects(launchQemu(qemu, args, directory), { code: 'ERR_DWCP_QEMU_MISSING' });
  }
});

test('launching QEMU does not return when its socket listens, but only when its start-up has finished', async () => {
  // The fake QEMU listens at once, but answers on its second monitor only after it has written a
  // marker.
  const program = `
    const { connect, createServer } = require('node:net');
    const [own, ready] = process.argv.filter((word) => word.startsWith('unix:'));
    const path = own.slice(5).split(',')[0];
    createServer().listen(path, () => {
      const socket = connect(ready.slice(5)).on('close', () => setTimeout(process.exit, 1000));
      socket.write('{"QMP":{}}\\n');
      socket.on('data', () => setTimeout(() => {
        require('node:fs').writeFileSync(path + '.started', '');
        socket.write('{"return":{}}\\n');
      }, 200));
    });`;
  const qemu = { binary: process.execPath, args: ['--eval', program, '--'], env: {} };
  const { qmpPath } = await launchQemu(qemu, [], join(directory, 'slow'));
  accessSync(`${qmpPath}.started`);
});
