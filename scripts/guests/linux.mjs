// Builds a Linux guest: `node scripts/guests/linux.mjs NAME` prints JSON {kernel, initrd, version}.
//
// A guest is a Debian kernel (scripts/qemu.mjs fetches it) and an initramfs with one static program and its modules:
//   linux-init.cc   a counter on the serial port, which may also work on a disk
//   kv-init.cc      a key-value server
//   reader-init.cc  reads its disk past the page cache, and may also answer datagrams
//   lab-init.cc     runs one command over the host's files, for the emulated labs in test/lab
// The archive is written here, so no cpio and no busybox is needed. An up-to-date archive is not rebuilt.
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { decompressed, findKernel } from '../qemu.mjs';

const here = dirname(fileURLToPath(import.meta.url));
const built = join(here, '../../build/guests');

/**
 * Modules of the stock kernel; their dependencies are added automatically. rdma_rxe requests crc32
 * at run time, so that is listed too.
 */
const SOFT_ROCE = ['crc32_generic', 'ib_uverbs', 'rdma_ucm', 'rdma_rxe', 'veth', 'sch_netem'];
const KVM_HOST = ['kvm_amd', 'tun', 'vhost_net', 'bridge', 'veth'];
const NFS_HOST = ['nfsd', 'nfsv4', 'bridge', 'veth', 'xfrm_user'];
const ISCSI_HOST = ['crc32c_generic', 'iscsi_tcp', 'sd_mod'];
const HOST_FILES = ['9p', '9pnet_virtio', 'overlay'];

const GUESTS = {
  counter: { source: 'linux-init.cc', modules: [] },
  disk: { source: 'linux-init.cc', modules: ['virtio_pci', 'virtio_blk'] },
  tutorial: { source: 'linux-init.cc', modules: ['virtio_pci', 'virtio_net'] },
  domain: {
    source: 'linux-init.cc',
    modules: ['virtio_pci', 'virtio_blk', 'virtio_net'],
    isUnpacked: true,
  },
  kv: { source: 'kv-init.cc', modules: ['virtio_pci', 'virtio_net'] },
  reader: { source: 'reader-init.cc', modules: ['virtio_pci', 'virtio_blk'] },
  lab: {
    source: 'lab-init.cc',
    modules: ['virtio_pci', 'virtio_console', ...HOST_FILES, ...SOFT_ROCE],
    // Under emulation, the kernel would spend 4 of its 8 seconds of boot time decompressing itself.
    isUnpacked: true,
  },
  'recent-lab': {
    source: 'lab-init.cc',
    modules: ['virtio_pci', 'virtio_console', ...HOST_FILES, ...SOFT_ROCE],
    isUnpacked: true,
    isRecent: true,
  },
  'kvm-lab': {
    source: 'lab-init.cc',
    modules: ['virtio_pci', 'virtio_console', 'virtio_blk', ...HOST_FILES, ...KVM_HOST],
    isUnpacked: true,
    isRecent: true,
  },
  'nfs-lab': {
    source: 'lab-init.cc',
    modules: ['virtio_pci', 'virtio_console', ...HOST_FILES, ...NFS_HOST, ...ISCSI_HOST],
    isUnpacked: true,
    isRecent: true,
  },
  'kvm-reader': {
    source: 'reader-init.cc',
    modules: ['virtio_pci', 'virtio_blk', 'virtio_net'],
    isUnpacked: true,
  },
};

/**
 * Returns `{kernel, initrd, version}`: two paths and the kernel's version. Throws with the
 * compiler's output on failure.
 */
export function buildLinuxGuest(name = 'counter') {
  const guest = GUESTS[name];
  if (guest === undefined) throw new Error(`no guest "${name}"`);
  const { kernel, version, modules } = findKernel(guest);
  const source = join(here, guest.source);
  const headers = readdirSync(here).filter((file) => file.endsWith('.h'));
  const paths = [
    source,
    ...headers.map((file) => join(here, file)),
    fileURLToPath(import.meta.url),
  ];
  const inputs = paths.map((path) => readFileSync(path));
  const hash = [...inputs, version].reduce((sum, part) => sum.update(part), createHash('sha256'));
  // The name is a hash of the sources, so an existing file is current and concurrent builds are harmless.
  const initrd = join(built, `linux-${name}-${hash.digest('hex').slice(0, 16)}.cpio`);
  if (!existsSync(initrd)) {
    mkdirSync(built, { recursive: true });
    const making = `${initrd}.${process.pid}`;
    const files = withNeeded(modules, guest.modules);
    writeFileSync(making, archive(compiled(source), files));
    renameSync(making, initrd);
  }
  return { kernel, initrd, version };
}

function compiled(source) {
  const folder = mkdtempSync(join(tmpdir(), 'dwcp-linux-guest-'));
  const output = join(folder, 'init');
  const flags = ['-std=c++17', '-static', '-O2', '-s', '-Wall', '-Wextra', '-Werror'];
  try {
    const result = spawnSync('g++', [...flags, source, '-o', output], { encoding: 'utf8' });
    if (result.status !== 0) throw new Error(`g++: ${result.error?.message ?? result.stderr}`);
    return readFileSync(output);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/**
 * Returns `[file name, bytes]` for these modules and their dependencies, each after the modules in
 * its `depends=`.
 */
function withNeeded(folder, names) {
  const nameOf = (path) => basename(path).split('.')[0].replaceAll('-', '_');
  const builtIn = readFileSync(join(folder, 'modules.builtin'), 'utf8').split('\n').map(nameOf);
  const paths = new Map(
    readdirSync(folder, { recursive: true })
      .filter((path) => /\.ko(?:\.xz|\.zst)?$/.test(path))
      .map((path) => [nameOf(path), join(folder, path)]),
  );
  const files = new Map();
  const add = (name) => {
    if (builtIn.includes(name) || files.has(`${name}.ko`)) return;
    const path = paths.get(name);
    if (path === undefined) throw new Error(`the kernel in ${folder} has no module ${name}`);
    const bytes = path.endsWith('.ko') ? readFileSync(path) : decompressed(readFileSync(path));
    const needed = /\0depends=([^\0]*)\0/.exec(bytes.toString('latin1'))?.[1] ?? '';
    for (const each of needed.split(',').filter((text) => text !== '')) add(nameOf(each));
    files.set(`${name}.ko`, bytes);
  };
  for (const name of names) add(name);
  return [...files];
}

const NO_DEVICE = { major: 0, minor: 0 };

function archive(init, modules) {
  const names = modules.map(([name]) => name);
  const entries = [
    entry('dev', 0o040755, NO_DEVICE, Buffer.alloc(0)),
    entry('dev/console', 0o020600, { major: 5, minor: 1 }, Buffer.alloc(0)),
    entry('init', 0o100755, NO_DEVICE, init),
    entry('modules', 0o040755, NO_DEVICE, Buffer.alloc(0)),
    entry('modules/order', 0o100644, NO_DEVICE, Buffer.from(names.join('\n'))),
    ...modules.map(([name, bytes]) => entry(`modules/${name}`, 0o100644, NO_DEVICE, bytes)),
    entry('TRAILER!!!', 0, NO_DEVICE, Buffer.alloc(0)),
  ];
  return padded(Buffer.concat(entries), 512);
}

let inodes = 0;

/** One member in cpio's "newc" form: 13 fields of eight hex digits, name and data each padded to four bytes. */
function entry(name, mode, device, data) {
  inodes += 1;
  const nameBytes = Buffer.from(`${name}\0`, 'latin1');
  const owner = [0, 0];
  const links = 1;
  const modified = 0;
  const onDevice = [0, 0];
  const fields = [
    ...[inodes, mode, ...owner, links, modified, data.length],
    ...[...onDevice, device.major, device.minor, nameBytes.length, 0],
  ];
  const header = `070701${fields.map((field) => field.toString(16).padStart(8, '0')).join('')}`;
  const head = Buffer.concat([Buffer.from(header, 'latin1'), nameBytes]);
  return Buffer.concat([padded(head, 4), padded(data, 4)]);
}

function padded(bytes, multiple) {
  const rest = bytes.length % multiple;
  return rest === 0 ? bytes : Buffer.concat([bytes, Buffer.alloc(multiple - rest)]);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  try {
    console.log(JSON.stringify(buildLinuxGuest(process.argv[2])));
  } catch (error) {
    console.error(`dwcp: ${error.message}`);
    process.exit(1);
  }
}
