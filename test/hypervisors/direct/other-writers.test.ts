/**
 * Detecting writers of a VM's RAM that no readable /proc/PID/maps shows, and detecting the
 * accelerator.
 */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { release } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { acceleratorOf } from '../../../src/hypervisors/vmm/accelerator.ts';
import { findOtherRamWriter } from '../../../src/hypervisors/vmm/direct/other-writers.ts';
import { launchQemu, openQmp } from '../../../src/hypervisors/vmm/launch.ts';
import { sharedFiles } from '../../../src/hypervisors/vmm/memory.ts';
import { processAddon } from '../../../src/native.ts';
import type { QemuBinary } from '../../../src/ports/vmm/host.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { NOBODY, runAsNobody } from '../../util/nobody.ts';
import { kill } from '../kill.ts';
import { startRamHolder } from './ram-holder.ts';

const qemu = JSON.parse(
  execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 }),
) as QemuBinary;

function scratch(t: TestContext): string {
  const directory = mkdtempSync('/dev/shm/dwcp-writers-');
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/** A vhost-user back-end that answers only GET_FEATURES (1) and GET_PROTOCOL_FEATURES (15). It never maps any RAM. */
async function startBackEnd(t: TestContext): Promise<string> {
  const path = join(scratch(t), 'socket');
  // Each reply consists of the request, the flags, the payload size and 64 feature bits.
  const replies = [Uint32Array.of(1, 5, 8, 1 << 30, 1), Uint32Array.of(15, 5, 8, 0, 0)];
  const server = createServer((socket) => {
    let unread = Buffer.alloc(0);
    socket.on('error', () => {});
    socket.on('data', (bytes) => {
      unread = Buffer.concat([unread, bytes]);
      while (unread.length >= 12 && unread.length >= 12 + unread.readUInt32LE(8)) {
        const reply = replies.find(([request]) => request === unread.readUInt32LE(0));
        if (reply !== undefined) socket.write(Buffer.from(reply.buffer));
        unread = unread.subarray(12 + unread.readUInt32LE(8));
      }
    });
  });
  t.after(() => server.close());
  await once(server.listen(path), 'listening');
  return path;
}

const DEVICES: readonly [string, readonly string[], RegExp][] = [
  [
    'a vhost-user file system',
    ['-device', 'vhost-user-fs-pci,chardev=c,tag=t'],
    /vhost-user-fs-pci writes/,
  ],
  [
    'a vhost-user device with an id',
    ['-device', 'vhost-user-rng-pci,chardev=c,id=r'],
    /vhost-user-rng-pci/,
  ],
  [
    'a vhost-user network',
    ['-netdev', 'vhost-user,id=n,chardev=c'],
    /vhost-user network back-end writes/,
  ],
  ['that an id of vhost-user is harmless', ['-device', 'virtio-rng-pci,id=vhost-user'], /^none$/],
];

for (const [name, devices, expected] of DEVICES) {
  test(`the check for other writers to the RAM recognizes ${name}, before any back-end maps the RAM`, async (t) => {
    const args = [
      ...['-M', 'q35,memory-backend=ram', '-accel', 'tcg,tb-size=8', '-m', '16M', '-S'],
      ...['-object', `memory-backend-file,id=ram,size=16M,share=on,mem-path=${scratch(t)}`],
      ...[
        '-nodefaults',
        '-display',
        'none',
        '-chardev',
        `socket,id=c,path=${await startBackEnd(t)}`,
      ],
    ];
    const { process, qmpPath } = await launchQemu(qemu, [...args, ...devices], scratch(t));
    t.after(() => kill(process));
    const qmp = await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} });
    t.after(() => qmp.close());
    const files = sharedFiles(process.pid).map((file) => ({ ...file, id: 'ram' }));
    assert.match((await findOtherRamWriter(qmp, process.pid, files)) ?? 'none', expected);
    assert.equal(await acceleratorOf(qmp), 'tcg');
  });
}

test('the accelerator is read from query-accelerators, or from query-kvm if QEMU lacks that command', async () => {
  const knowing = (known: string, answer: object) => ({
    ask: async <T>(command: string): Promise<T> => {
      if (command === known) return answer as T;
      throw new DwcpError('ERR_DWCP_QMP', `QEMU refused ${command}: CommandNotFound`);
    },
  });
  assert.equal(await acceleratorOf(knowing('query-accelerators', { enabled: 'kvm' })), 'kvm');
  assert.equal(await acceleratorOf(knowing('query-kvm', { enabled: true })), 'kvm');
});

const MAPPER = `
import mmap, os, sys
file = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
os.ftruncate(file, 4096)
ram = mmap.mmap(file, 0)
ram[0] = 1
print(flush=True)
sys.stdin.read()
`;
const AGENT = `
import { findOtherRamWriter } from '${new URL('../../../src/hypervisors/vmm/direct/other-writers.js', import.meta.url)}';
const [pid, file] = JSON.parse(process.argv[1]);
console.log(await findOtherRamWriter({ ask: async () => [] }, pid, [file]));`;
const skip = process.getuid?.() === 0 ? false : 'changing the user needs root';

test("an unprivileged agent reports that a root process maps, or could map, a VM's RAM file", {
  skip,
}, async (t) => {
  const map = async (path: string, uid: number): Promise<number> => {
    const child = spawn('/usr/bin/python3', ['-c', MAPPER, path], { uid, gid: uid, cwd: '/' });
    t.after(() => child.kill('SIGKILL'));
    await once(child.stdout, 'readable');
    return child.pid ?? 0;
  };
  const directory = scratch(t);
  chmodSync(directory, 0o777);
  const pid = await map(join(directory, 'ram'), NOBODY);
  const file = { ...(sharedFiles(pid)[0] ?? assert.fail()), id: 'ram', address: 0 };
  const verdict = () => runAsNobody(AGENT, JSON.stringify([pid, file]));

  assert.match(await verdict(), /could map the file of its RAM "ram".*directory as mem-path/);
  rmSync(join(directory, 'ram'));
  assert.equal(await verdict(), 'null', 'a file without a name is safe');
  await map(file.path, 0);
  assert.match(await verdict(), /a process that the agent may not inspect maps its RAM/);
});

test('a process that maps the RAM file is found even if it has other shared mappings', async (t) => {
  const { pid, files } = await startRamHolder(t, 3, 1);
  const qmp = { ask: async <T>(): Promise<T> => [] as T };
  for (const file of files) {
    assert.match(
      (await findOtherRamWriter(qmp, process.pid, [file])) ?? '',
      RegExp(`process ${pid} `),
    );
  }
  assert.equal(files.length, 3);
});

const [major = 0, minor = 0] = release().split('.', 2).map(Number);
const hasQuery = major > 6 || (major === 6 && minor >= 11);

test('on Linux 6.11 and later, the check whether a process maps a RAM file need not read all its mappings', async (t) => {
  const [one, other] = [await startRamHolder(t, 2, 1), await startRamHolder(t, 1, 1)];
  const { device, inode } = other.files[0] ?? assert.fail();
  assert.equal(processAddon.mayShareFile(other.pid, device, inode), true);
  assert.equal(processAddon.mayShareFile(one.pid, device, inode), !hasQuery);
  // Each VM's RAM has a file system of its own, so their inode numbers are equal.
  assert.equal(processAddon.mayShareFile(other.pid, 'fff:ff', inode), !hasQuery);
});
