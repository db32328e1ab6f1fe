// Makes a checkout runnable: packages, generated wire types, addon, TypeScript. A step is skipped
// if the hash of its inputs matches the one in build/stamps, so touching a file without changing it
// causes no rebuild.
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { download } from './download.mjs';

export const root = dirname(dirname(fileURLToPath(import.meta.url)));
const stamps = join(root, 'build', 'stamps');
const ADDON = 'native/build/Release/dwcp.node';
const WIRE = 'scripts/wire.mjs';
const GENERATORS = [WIRE, 'scripts/wire-admin.mjs', 'scripts/wire-types.mjs'];
const MARKS = 'scripts/mark-generators.mjs';
const BUNDLE = 'scripts/bundle.mjs';
const CODE_CACHE = 'scripts/code-cache.mjs';

const header = (name) => `echo '#include <${name}>' | g++ -E -x c++ - > /dev/null`;
const BUILD_TOOLS = [
  { name: 'g++' },
  { name: 'make' },
  { name: 'python3' },
  // Debian's own Node comes without its headers.
  ...(String(process.config.variables.node_shared) === 'true' &&
  process.execPath === '/usr/bin/node'
    ? [{ name: 'libnode-dev', present: 'test -e /usr/include/node/node_api.h' }]
    : []),
  { name: 'liblz4-dev', present: header('lz4.h') },
  { name: 'libzstd-dev', present: header('zdict.h') },
];
/** Optional: without these the addon still builds, and reports that it has no RDMA support. */
const RDMA_HEADERS = [
  { name: 'libibverbs-dev', present: header('infiniband/verbs.h') },
  { name: 'librdmacm-dev', present: header('rdma/rdma_cma.h') },
];
/** The addon uses Node's OpenSSL, but standalone programs need one to link with. */
const OPENSSL = { name: 'libssl-dev', present: 'test -e /usr/include/openssl/evp.h' };
/**
 * `patch` applies planted faults, git provides earlier releases, clang builds the fuzzers, iperf3
 * and openssl are benchmark baselines, `ip` shapes a link, and `ping` measures it.
 */
const TEST_TOOLS = [
  { name: 'iperf3' },
  { name: 'openssl' },
  { name: 'ping', package: 'iputils-ping' },
  { name: 'patch' },
  { name: 'xz', package: 'xz-utils' },
  { name: 'zstd' },
  { name: 'git' },
  { name: 'ip', package: 'iproute2' },
  { name: 'swtpm' },
  { name: 'genisoimage' },
  { name: 'qemu-img', package: 'qemu-utils' },
  { name: 'libfaketime', present: 'ls /usr/lib/*/faketime/libfaketimeMT.so.1' },
  { name: 'ovmf', present: 'test -e /usr/share/OVMF/OVMF_CODE_4M.fd' },
  { name: 'busybox-static', present: 'test -x /bin/busybox && ! ldd /bin/busybox' },
  { name: 'clang-format' },
  {
    name: 'clang',
    package: 'clang libclang-rt-dev',
    present: 'ls "$(clang -print-resource-dir)"/lib/*/libclang_rt.fuzzer*.a',
  },
  OPENSSL,
];

/** For the tests of the web UI, which are skipped with a message if there is no browser. */
const BROWSER = [{ name: 'chromium' }];

/** The RDMA lab VM uses this machine's files. These tools unpack its kernel, and create and test its RDMA device. */
const RDMA_TOOLS = [
  { name: 'xz', package: 'xz-utils' },
  { name: 'ip', package: 'iproute2' },
  { name: 'ibv_devinfo', package: 'ibverbs-utils' },
  { name: 'rping', package: 'rdmacm-utils' },
  { name: 'ib_write_bw', package: 'perftest' },
  { name: 'ibverbs-providers', present: 'ls /usr/lib/*/libibverbs/librxe-*' },
];

/** The KVM lab VM uses this machine's files. These tools unpack its kernel and modules, and create its bridge. */
const KVM_LAB_TOOLS = [
  { name: 'xz', package: 'xz-utils' },
  { name: 'zstd' },
  { name: 'ip', package: 'iproute2' },
];

/** libvirt itself is installed only on the lab's hosts, by mmdebstrap, which needs all of Perl. */
const LIBVIRT_TOOLS = [
  { name: 'perl', present: 'command -v prove' },
  { name: 'qemu-img', package: 'qemu-utils' },
  { name: 'curl' },
  ...KVM_LAB_TOOLS,
];

/** For the tests of the .deb. */
const LINTIAN = [{ name: 'lintian' }];

const COMPILED = ['src', 'sim', 'bench', 'test', 'examples', 'tsconfig.json', 'proto'];
const OUTPUTS = ['node_modules', 'build/wire/wire.d.ts', ADDON, 'dist/src', 'dist/bundle'];

/** The quick check that runs before each command: compares file times only, and runs the full setup if any input is newer. */
export function setUpIfTouched() {
  const stamp = join(stamps, 'untouched');
  const begun = new Date();
  const inputs = [
    ...COMPILED,
    'native',
    'package-lock.json',
    'scripts/setup.mjs',
    ...GENERATORS,
    MARKS,
    BUNDLE,
    CODE_CACHE,
  ];
  const isSetUp = [stamp, ...OUTPUTS.map((path) => join(root, path))].every(existsSync);
  if (isSetUp && !wasTouched(inputs, statSync(stamp).mtimeMs)) return;
  setUp();
  writeFileSync(stamp, '');
  utimesSync(stamp, begun, begun);
}

/** Checks directories too, because their times change when files are added or removed. */
function wasTouched(inputs, sinceMs) {
  return inputs.some((path) => {
    if (BESIDE_ADDON.has(path)) return false;
    const found = statSync(join(root, path));
    if (found.ctimeMs >= sinceMs) return true;
    if (!found.isDirectory()) return false;
    return wasTouched(
      readdirSync(join(root, path)).map((name) => join(path, name)),
      sinceMs,
    );
  });
}

/**
 * `clean` first removes dist, including the output of deleted sources. `packageOnly` builds only
 * what the npm package contains. npm uses it, after installing the dependencies, when another
 * project depends on this checkout. Without `mayInstall`, missing system packages are only named.
 */
export function setUp({
  tests = false,
  rdma = false,
  libvirt = false,
  lintian = false,
  kvm = false,
  browser = false,
  clean = false,
  packageOnly = false,
  mayInstall = true,
} = {}) {
  if (clean) rmSync(join(root, 'dist'), { recursive: true, force: true });
  const tools = [
    ...[...BUILD_TOOLS, ...(tests ? TEST_TOOLS : [])],
    ...[...(rdma ? RDMA_TOOLS : []), ...(libvirt ? LIBVIRT_TOOLS : [])],
    ...[...(kvm ? KVM_LAB_TOOLS : []), ...(lintian ? LINTIAN : [])],
  ];
  ensureTools(tools, { mayInstall });
  if (browser) ensureTools(BROWSER, { mayInstall, mayLack: true });
  // Try only on the first build, or a machine that cannot install the headers would retry at every
  // command.
  if (rdma || !existsSync(join(root, ADDON))) {
    ensureTools(RDMA_HEADERS, { mayInstall, mayLack: true });
  }
  step('npm packages', ['package-lock.json'], 'node_modules', () => {
    const has = (tool) => existsSync(join(root, 'node_modules/.bin', tool));
    if (packageOnly && has('tsc') && has('esbuild')) return;
    const quietly = ['--no-audit', '--no-fund', '--no-update-notifier', '--loglevel=error'];
    // Keep npm's `prepare` script from running this setup again recursively.
    const env = { ...process.env, DWCP_NO_SETUP: '1' };
    run('npm', ['ci', '--include=dev', ...quietly], { env, quiet: true, by: download });
  });
  const wireInputs = ['proto', 'package-lock.json', ...GENERATORS];
  step('wire types', wireInputs, 'build/wire/wire.d.ts', () => run(process.execPath, [WIRE]));
  setUpNative();
  if (!packageOnly) setUpBenches();
  if (rdma) {
    const verbs = 'test/rdma/verbs_check.cc';
    step(
      'verbs check',
      [verbs, 'test/rdma/verbs_scene.h', 'native/rdma'],
      'build/rdma/verbs-check',
      () => buildVerbs(verbs, 'build/rdma/verbs-check'),
    );
    fetchGuests(['lab']);
  }
  // Nothing can be fetched from inside the lab, so the guests of the demo are built too.
  if (kvm) fetchGuests(['kvm-lab', 'kvm-reader', 'counter']);
  step('TypeScript', [...COMPILED, MARKS], 'dist/src', () => {
    run(packageBin('tsc'), ['-p', '.']);
    run(process.execPath, [MARKS]);
  });
  const bundled = ['src', 'tsconfig.json', ...wireInputs, BUNDLE, CODE_CACHE];
  step('bundle', bundled, 'dist/bundle/main.js', () => {
    run(process.execPath, [BUNDLE]);
    writeCodeCache();
  });
}

/** Commands also work without the cache, so a failure does not stop the build. */
function writeCodeCache() {
  const { status } = spawnSync(process.execPath, [CODE_CACHE], { cwd: root, stdio: 'ignore' });
  if (status !== 0) console.error(`dwcp setup: ${CODE_CACHE} failed, so commands start slowly`);
}

/**
 * An installed package includes a prebuilt addon for x86-64 with glibc. On other systems it is
 * built here, without installing system packages, which a library must not do.
 */
function setUpInstalled() {
  if (existsSync(join(root, 'tsconfig.json'))) return;
  writeCodeCache();
  if (addonLoads()) return;
  ensureTools(BUILD_TOOLS, { mayInstall: false });
  setUpNative();
}

/** Loads the addon in a child process, because one built for another platform could crash this process. */
function addonLoads() {
  const args = ['--eval', 'require(process.argv[1])', join(root, ADDON)];
  return spawnSync(process.execPath, args, { stdio: 'ignore' }).status === 0;
}

function setUpBenches() {
  step(
    'bench peers',
    ['bench/peers/landing.cc', 'native/memory'],
    'build/peers/landing',
    buildPeers,
  );
  step('lab link', ['src/lab/wan/link'], 'build/lab/wan-link', buildLab);
}

function setUpNative() {
  // The addon must be rebuilt when the rdma-core headers appear or disappear.
  const rdma = RDMA_HEADERS.map(({ present }) => answers(present)).join();
  const inputs = ['native', 'package-lock.json'];
  step('native addon', inputs, ADDON, () => buildAddon(rdma), rdma);
}

/** Builds incrementally: make tracks each file's headers and compiler command. */
function buildAddon(rdma) {
  const env = { ...process.env, JOBS: 'max', MAKEFLAGS: `-j${availableParallelism()}` };
  const nodeGyp = (...args) =>
    run(packageBin('node-gyp'), ['-C', 'native', '--loglevel=error', ...headers(), ...args], {
      quiet: true,
      env,
    });
  nodeGyp('configure', '--', `-Dbuilt_with=${process.version},${rdma}`);
  nodeGyp('build');
}

/** Uses the headers installed with this Node, if any. Otherwise node-gyp downloads them from nodejs.org. */
function headers() {
  const prefix = dirname(dirname(realpathSync(process.execPath)));
  const version = join(prefix, 'include/node/node_version.h');
  if (!existsSync(version)) return [];
  const text = readFileSync(version, 'utf8');
  const number = (part) => new RegExp(`#define NODE_${part}_VERSION (\\d+)`).exec(text)?.[1];
  const found = ['MAJOR', 'MINOR', 'PATCH'].map(number).join('.');
  return found === process.versions.node ? [`--nodedir=${prefix}`] : [];
}

/** Falls back to PATH, where npm puts its own node-gyp for install scripts. */
function packageBin(name) {
  const own = join(root, 'node_modules/.bin', name);
  return existsSync(own) ? own : name;
}

/** Builds the benchmark baseline landing.cc, which shares only the page copy and CRC routines with dwcp. */
function buildPeers() {
  mkdirSync(join(root, 'build/peers'), { recursive: true });
  const flags = ['-std=c++17', '-O3', '-Wall', '-Wextra', '-Werror', '-pthread', '-Inative'];
  const sources = ['bench/peers/landing.cc', 'native/memory/page_kernels.cc'];
  run('g++', [...flags, ...sources, '-o', 'build/peers/landing']);
}

/** Builds the WAN emulator that links two network namespaces. */
function buildLab() {
  mkdirSync(join(root, 'build/lab'), { recursive: true });
  const sources = readdirSync(join(root, 'src/lab/wan/link'))
    .filter((name) => name.endsWith('.cc'))
    .map((name) => join('src/lab/wan/link', name));
  const flags = ['-std=c++17', '-O2', '-Wall', '-Wextra', '-Werror', '-pthread'];
  run('g++', [...flags, ...sources, '-o', 'build/lab/wan-link']);
}

/** Downloads or builds QEMU and these Linux guests, unless they are already there. */
function fetchGuests(names) {
  const guests = names.map((name) => ['scripts/guests/linux.mjs', name]);
  for (const args of [['scripts/qemu.mjs'], ...guests]) {
    const { status } = spawnSync(process.execPath, args, {
      cwd: root,
      stdio: ['ignore', 'ignore', 'inherit'],
    });
    if (status !== 0) process.exit(1);
  }
}

/** Builds a standalone program that uses native/rdma without Node. It needs an RDMA device to run. */
function buildVerbs(program, binary) {
  mkdirSync(join(root, 'build/rdma'), { recursive: true });
  const sources = readdirSync(join(root, 'native/rdma'))
    .filter((name) => name.endsWith('.cc'))
    .map((name) => join('native/rdma', name));
  const flags = ['-std=c++17', '-O2', '-Wall', '-Wextra', '-Werror', '-pthread', '-Inative'];
  run('g++', [...flags, program, ...sources, '-o', binary]);
}

/**
 * Installs missing tools if allowed, and otherwise prints the exact command to run. A tool is
 * detected by its name on PATH, or by its shell test in `present`.
 */
function ensureTools(tools, { mayInstall, mayLack = false } = { mayInstall: true }) {
  const missing = tools.filter(({ name, present }) => !answers(present ?? `command -v ${name}`));
  if (missing.length === 0) return;
  const names = missing.map(({ name }) => name).join(', ');
  const packages = missing.map((tool) => tool.package ?? tool.name).join(' ');
  const install = `DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ${packages}`;
  const line = `apt-get update && ${install}`;
  const isRoot = process.getuid?.() === 0;
  if (!(mayInstall && answers('command -v apt-get') && (isRoot || answers('sudo -n true')))) {
    if (mayLack) return;
    console.error(`dwcp needs ${names}. On Debian run: sudo sh -c '${line}'`);
    process.exit(1);
  }
  console.error(`dwcp setup: system packages ${packages}`);
  const [command, ...sudo] = isRoot ? ['/bin/sh'] : ['sudo', '-n', '/bin/sh'];
  if (mayLack) download(command, [...sudo, '-c', line]);
  else run(command, [...sudo, '-c', line], { quiet: true, by: download });
}

function answers(line) {
  return spawnSync('/bin/sh', ['-c', line], { stdio: 'ignore' }).status === 0;
}

export function step(name, inputs, output, build, besides = '') {
  const hash = hashInputs(inputs) + besides;
  const stamp = join(stamps, name.replaceAll(' ', '-'));
  const fresh =
    existsSync(join(root, output)) && existsSync(stamp) && readFileSync(stamp, 'utf8') === hash;
  if (fresh) return;
  console.error(`dwcp setup: ${name}`);
  build();
  mkdirSync(stamps, { recursive: true });
  writeFileSync(stamp, hash);
}

/**
 * Paths under native/ that are not inputs of the addon: node-gyp's output, which would make every
 * first build look stale, and the fuzzers.
 */
const BESIDE_ADDON = new Set(['native/build', 'native/node_modules', 'native/fuzz']);

function hashInputs(inputs) {
  const hash = createHash('sha256').update(process.version);
  const visit = (path) => {
    if (!existsSync(path)) return;
    if (statSync(path).isDirectory()) {
      for (const name of readdirSync(path).sort()) {
        if (!BESIDE_ADDON.has(relative(root, join(path, name)))) visit(join(path, name));
      }
    } else {
      hash.update(path.slice(root.length)).update('\0').update(readFileSync(path));
    }
  };
  for (const input of inputs) visit(join(root, input));
  return hash.digest('hex');
}

export function run(command, args, { quiet = false, env = process.env, by = spawnSync } = {}) {
  const result = by(command, args, {
    cwd: root,
    env,
    encoding: 'utf8',
    stdio: ['ignore', quiet ? 'pipe' : 2, quiet ? 'pipe' : 2],
  });
  if (result.status === 0) return;
  if (quiet) process.stderr.write(`${result.stdout ?? ''}${result.stderr ?? ''}`);
  console.error(`dwcp setup: "${command} ${args.join(' ')}" failed`);
  process.exit(1);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  // A package manager runs these three for a dependency, so they install no system package.
  if (process.argv.includes('--installed')) setUpInstalled();
  else if (process.argv.includes('--prepack')) setUp({ clean: true, mayInstall: false });
  else if (process.argv.includes('--prepare')) {
    if (!process.env.DWCP_NO_SETUP) setUp({ packageOnly: true, mayInstall: false });
  } else {
    const has = (flag) => process.argv.includes(flag);
    const [rdma, libvirt, kvm] = [has('--rdma'), has('--libvirt'), has('--kvm')];
    setUp({
      tests: has('--tests'),
      rdma,
      libvirt,
      kvm,
      lintian: has('--lintian'),
      browser: has('--browser'),
      clean: has('--clean'),
    });
  }
}
