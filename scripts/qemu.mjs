// Finds a QEMU that can live-migrate on this machine, or fetches one; prints JSON {binary, version, env, args}.
//
//   node scripts/qemu.mjs            the QEMU
//   node scripts/qemu.mjs --present  the QEMU that needs no download, or null
//   node scripts/qemu.mjs --suite S  the QEMU of another Debian suite, such as bookworm or sid
//   node scripts/qemu.mjs --kernel   a Linux kernel for the Linux guest: JSON {kernel, version, modules}
//
// Without KVM a guest runs under TCG, and with QEMU 7.2 (Debian 12) most guests then do not survive a migration,
// with or without dwcp. So QEMU 10 is unpacked into dwcp's cache.
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { cache } from './cache.mjs';
import { CODENAME, fetched } from './debian-packages.mjs';

export { fetched };

const MINIMUM_MAJOR = 9;
const QEMU_HINT = `Install qemu-system-x86_64 ${MINIMUM_MAJOR} or newer, or name it in DWCP_QEMU.`;
/** Debian 12 has QEMU 10 and Linux 6.12 in this suite. Debian 13 has them itself. */
const BACKPORTS = CODENAME === 'bookworm' ? 'bookworm-backports' : null;

/**
 * Returns `{binary, version, env, args}`. `args` must come first on the command line. Errors
 * include a hint.
 */
export function findQemu() {
  const present = presentQemu();
  if (present !== null && (process.env.DWCP_QEMU || isRecent(present))) return present;
  return fetchedQemu('qemu', BACKPORTS);
}

function fetchedQemu(name, suite) {
  const needed = ['qemu-system-common', 'qemu-system-data', 'seabios', 'ipxe-qemu'];
  return unpackedQemu(fetched(name, 'qemu-system-x86', needed, QEMU_HINT, suite));
}

/** The best QEMU available without a download, or null: DWCP_QEMU first, then a recent release, then any. */
export function presentQemu() {
  if (process.env.DWCP_QEMU) return described(process.env.DWCP_QEMU, {}, []);
  const onPath = spawnSync('sh', ['-c', 'command -v qemu-system-x86_64'], { encoding: 'utf8' });
  const installed = onPath.status === 0 ? described(onPath.stdout.trim(), {}, []) : null;
  if (installed !== null && isRecent(installed)) return installed;
  const tree = join(cache, 'qemu');
  return existsSync(join(tree, 'complete')) ? unpackedQemu(tree) : installed;
}

function isRecent({ version }) {
  return Number.parseInt(version, 10) >= MINIMUM_MAJOR;
}

function unpackedQemu(tree) {
  const libraries = ['usr/lib/x86_64-linux-gnu', 'lib/x86_64-linux-gnu']
    .flatMap((path) => [join(tree, path), ...listDirectories(join(tree, path))])
    .filter((path) => existsSync(path));
  // The folders of firmware and network boot ROMs.
  const places = ['usr/share/qemu', 'usr/share/seabios', 'usr/lib/ipxe/qemu'];
  const data = places.map((path) => join(tree, path));
  const modules = join(tree, 'usr/lib/x86_64-linux-gnu/qemu');
  const env = { LD_LIBRARY_PATH: libraries.join(':'), QEMU_MODULE_DIR: modules };
  const args = data.flatMap((path) => ['-L', path]);
  const binary = join(tree, 'usr/bin/qemu-system-x86_64');
  // A newer suite brings its own C library, which only its own loader can load.
  const loader = join(tree, 'usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2');
  if (!existsSync(loader)) return described(binary, env, args);
  return described(loader, env, [binary, ...args]);
}

/**
 * Returns `{kernel, version, modules}` for Debian's stock kernel; `modules` is a directory.
 * `isRecent` selects a kernel that has the write tracking that the direct
 * path needs. `isUnpacked` extracts vmlinux from the compressed image, which needs xz or zstd.
 */
export function findKernel({ isUnpacked = false, isRecent = false } = {}) {
  const tree =
    isRecent && BACKPORTS !== null
      ? fetched('kernel-backports', 'linux-image-amd64', [], QEMU_HINT, BACKPORTS)
      : fetched('kernel', 'linux-image-amd64', [], QEMU_HINT);
  const boot = join(tree, 'boot');
  const name = readdirSync(boot).find((file) => file.startsWith('vmlinuz-'));
  if (name === undefined)
    throw new Error(`no kernel image in ${boot}; remove ${tree} and try again`);
  const version = name.slice('vmlinuz-'.length);
  const kernel = isUnpacked ? unpackedKernel(boot, version) : join(boot, name);
  const modules = ['usr/lib', 'lib']
    .map((lib) => join(tree, lib, 'modules', version))
    .find(existsSync);
  return { kernel, version, modules };
}

/** The boot protocol's header gives the offset and length of the compressed kernel. */
function unpackedKernel(boot, version) {
  const kernel = join(boot, `vmlinux-${version}`);
  if (existsSync(kernel)) return kernel;
  const packed = readFileSync(join(boot, `vmlinuz-${version}`));
  const setupBytes = 512 * (packed.readUInt8(0x1f1) + 1);
  const from = setupBytes + packed.readUInt32LE(0x248);
  // The last 4 bytes hold the uncompressed size and are not part of the archive.
  const input = packed.subarray(from, from + packed.readUInt32LE(0x24c) - 4);
  const making = `${kernel}.${process.pid}`;
  writeFileSync(making, decompressed(input));
  renameSync(making, kernel);
  return kernel;
}

const ZSTD_MAGIC = 0xfd2fb528;

/** Debian compresses kernels and their modules with xz or zstd, depending on the release. */
export function decompressed(input) {
  const [tool, from] = input.readUInt32LE(0) === ZSTD_MAGIC ? ['zstd', 'zstd'] : ['xz', 'xz-utils'];
  const result = spawnSync(tool, ['-dc'], { input, maxBuffer: 1 << 28 });
  if (result.status === 0) return result.stdout;
  throw new Error(`${tool}: ${result.error?.message ?? result.stderr}\napt-get install -y ${from}`);
}

function described(binary, env, args) {
  const run = spawnSync(binary, [...args, '--version'], {
    encoding: 'utf8',
    env: { ...process.env, ...env },
  });
  const version = /version ([0-9.]+)/.exec(run.stdout ?? '')?.[1];
  if (version === undefined) {
    throw new Error(`${binary} does not run: ${run.error?.message ?? run.stderr}`);
  }
  return { binary, version, env, args };
}

function listDirectories(path) {
  if (!existsSync(path)) return [];
  const entries = readdirSync(path, { withFileTypes: true });
  return entries.filter((entry) => entry.isDirectory()).map((entry) => join(path, entry.name));
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  try {
    const [, , flag, suite] = process.argv;
    const ofSuite = () => fetchedQemu(`qemu-${suite}`, suite);
    const find =
      { '--kernel': findKernel, '--present': presentQemu, '--suite': ofSuite }[flag] ?? findQemu;
    console.log(JSON.stringify(find()));
  } catch (error) {
    console.error(`dwcp: ${error.message}`);
    process.exit(1);
  }
}
