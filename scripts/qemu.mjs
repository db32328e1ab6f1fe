// Finds a QEMU that can live-migrate on this machine, or fetches one; prints JSON {binary, version, env, args}.
//
//   node scripts/qemu.mjs            the QEMU
//   node scripts/qemu.mjs --present  the QEMU that needs no download, or null
//   node scripts/qemu.mjs --suite S  the QEMU of another Debian suite, such as bookworm or sid
//   node scripts/qemu.mjs --kernel   a Linux kernel for the Linux guest: JSON {kernel, version, modules}
//
// Without KVM a guest runs under TCG, and with QEMU 7.2 (Debian 12) most guests then do not survive a migration,
// with or without dwcp. So QEMU 10 is unpacked into dwcp's cache: private package lists, `apt-get -d`,
// `dpkg-deb -x`. Nothing of the system is changed and no root is needed.
import { spawnSync } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { download } from './download.mjs';

const MINIMUM_MAJOR = 9;
const QEMU_HINT = `Install qemu-system-x86_64 ${MINIMUM_MAJOR} or newer, or name it in DWCP_QEMU.`;
export const CODENAMES = { 12: 'bookworm', 13: 'trixie' };
export const cache = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'dwcp');
const OS_RELEASE = existsSync('/etc/os-release') ? readFileSync('/etc/os-release', 'utf8') : '';
const CODENAME = /^VERSION_CODENAME=(\w+)/m.exec(OS_RELEASE)?.[1];
/** Debian 12 has QEMU 10 and Linux 6.12 in this suite. Debian 13 has them itself. */
const BACKPORTS = CODENAME === 'bookworm' ? 'bookworm-backports' : null;
const apt = join(cache, 'apt');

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
    .flatMap((path) => [join(tree, path), ...foldersOf(join(tree, path))])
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

/**
 * Downloads a Debian package and the dependencies that this machine lacks, unpacks them into the
 * cache once, and returns that directory. Errors include `hint`.
 */
export function fetched(name, wanted, needed, hint, suite = null) {
  try {
    return madeOnce(name, wanted, needed, suite);
  } catch (error) {
    throw new Error(`${error.message}\n${hint}`);
  }
}

function madeOnce(name, wanted, needed, suite) {
  const tree = join(cache, name);
  if (existsSync(join(tree, 'complete'))) return tree;
  return locked(() => {
    if (existsSync(join(tree, 'complete'))) return tree;
    console.error(`dwcp: fetching ${wanted} into ${cache} (once)`);
    updateLists(suite);
    const archives = join(cache, `${name}-archives`);
    mkdirSync(join(archives, 'partial'), { recursive: true });
    const release = suite === null ? [] : ['-t', suite];
    // A kernel's metapackage is empty, and apt would skip the image if this machine has it installed.
    const images = runApt('apt-cache', [...release, 'depends', wanted]).match(
      /(?<=: )linux-image-\d\S+/g,
    );
    runApt('apt-get', [
      ...['-o', `Dir::Cache::archives=${archives}/`, '-y', '-d', '--no-install-recommends'],
      ...[
        ...release,
        '--reinstall',
        'install',
        wanted,
        ...(images ?? []),
        ...needed.filter((item) => item !== wanted),
      ],
    ]);
    const unpacking = `${tree}.${process.pid}`;
    mkdirSync(unpacking, { recursive: true });
    for (const file of readdirSync(archives).filter((item) => item.endsWith('.deb'))) {
      run('dpkg-deb', ['-x', join(archives, file), unpacking]);
    }
    writeFileSync(join(unpacking, 'complete'), '');
    rmSync(tree, { recursive: true, force: true });
    renameSync(unpacking, tree);
    rmSync(archives, { recursive: true, force: true });
    return tree;
  });
}

/** The lines of sources.list for a release with its updates, and for further suites. */
export function sourcesOf(release, others = []) {
  const line = (archive, suite) =>
    `deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/${archive} ${suite} main`;
  const suites = [...new Set([release, `${release}-updates`, ...others])];
  return [
    ...suites.map((suite) => line('debian', suite)),
    line('debian-security', `${release}-security`),
  ];
}

function updateLists(wantedSuite) {
  if (!Object.values(CODENAMES).includes(CODENAME)) {
    throw new Error('it is not on this machine, and dwcp can download it only on Debian 12 and 13');
  }
  mkdirSync(join(apt, 'lists/partial'), { recursive: true });
  mkdirSync(join(apt, 'cache'), { recursive: true });
  const sources = sourcesOf(CODENAME, wantedSuite === null ? [] : [wantedSuite]);
  writeFileSync(join(apt, 'sources.list'), `${sources.join('\n')}\n`);
  // Without this option a failed download of a package list is only a warning, and QEMU would later
  // seem not to exist.
  runApt('apt-get', ['-o', 'APT::Update::Error-Mode=any', 'update']);
}

function runApt(program, args) {
  const settings = {
    'Dir::Etc::sourcelist': join(apt, 'sources.list'),
    'Dir::Etc::sourceparts': '-',
    'Dir::State::lists': join(apt, 'lists'),
    'Dir::State::extended_states': join(apt, 'extended_states'),
    'Dir::Cache': join(apt, 'cache'),
    'Debug::NoLocking': '1',
    'APT::Sandbox::User': '',
    'Acquire::Languages': 'none',
    'Acquire::Retries': '2',
    'Acquire::http::Timeout': '30',
  };
  const options = Object.entries(settings).flatMap(([key, value]) => ['-o', `${key}=${value}`]);
  return run(program, ['-q', ...options, ...args]);
}

/**
 * Runs `work` under a lock file shared by this user's processes. The file holds a pid, so that a
 * stale lock is detected.
 */
export function locked(work, name = 'lock') {
  mkdirSync(cache, { recursive: true });
  const lock = join(cache, name);
  const giveUpAtMs = Date.now() + 1_800_000;
  for (;;) {
    try {
      writeFileSync(lock, `${process.pid}`, { flag: 'wx' });
      break;
    } catch (error) {
      if (error.code !== 'EEXIST') throw error;
      if (!isHeld(lock)) rmSync(lock, { force: true });
      else if (Date.now() > giveUpAtMs) throw new Error(`${lock} is held by another process`);
      else Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);
    }
  }
  try {
    return work();
  } finally {
    rmSync(lock, { force: true });
  }
}

function isHeld(lock) {
  try {
    const holder = Number(readFileSync(lock, 'utf8'));
    return holder === 0 || existsSync(`/proc/${holder}`);
  } catch {
    return false;
  }
}

function run(command, args) {
  const result = download(command, args, { timeout: 600_000 });
  if (result.status === 0) return result.stdout;
  const said = `${result.error?.message ?? ''}${result.stderr ?? ''}`.trim().slice(-800);
  throw new Error(`${command} failed: ${said}`);
}

function foldersOf(path) {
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
