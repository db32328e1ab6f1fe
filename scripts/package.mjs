// Packs a built checkout into a Debian package, and prints its path. The package includes this Node,
// because Debian 12's own is too old.
//
//   node scripts/package.mjs [DIRECTORY]      default: build/
import { execFileSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const manifest = readJson('package.json');
const node = realpathSync(process.execPath);
const HOME = '/usr/lib/dwcp';
const PROGRAMS = 'native/build/Release';
/** What no host needs: source maps, types, the addon's sources, and builds for another C library. */
const UNNEEDED = /\.map$|\.d\.[cm]?ts$|^native$|-musl$/;
/** The libraries that the package's `Depends` covers. */
const BASE_LIBRARY = /^lib(?:c|m|dl|rt|pthread|gcc_s|stdc\+\+)\.so/;

if (
  !['dist/src/cli/main.js', `${PROGRAMS}/dwcp.node`].every((path) => existsSync(join(root, path)))
) {
  fail('this checkout is not built. Run: npm run package');
}
refuseSharedNode();
process.umask(0o022);
const version = versionOfCommit();
const architecture = output('dpkg', '--print-architecture');
const file = resolve(process.argv[2] ?? join(root, 'build'), `dwcp_${version}_${architecture}.deb`);
const stage = mkdtempSync(join(tmpdir(), 'dwcp-package-'));
try {
  copyProgram();
  await addSystemFiles();
  addControlFiles();
  // The checkout's permissions depend on the umask of whoever cloned it.
  output('chmod', '-R', 'u+w,go-w,a+rX', stage);
  mkdirSync(dirname(file), { recursive: true });
  output('dpkg-deb', '--root-owner-group', '-Zzstd', '-z3', '--build', stage, file);
} finally {
  rmSync(stage, { recursive: true, force: true });
}
console.log(file);

/** Such as 0.2.0+20260131.120000.g1a2b3c4, so that apt sees the build of a later commit as an upgrade. */
function versionOfCommit() {
  if (!existsSync(join(root, '.git'))) return manifest.version;
  const [seconds, hash] = output('git', 'log', '-1', '--format=%ct %h').split(' ');
  const time = new Date(seconds * 1000).toISOString().slice(0, 19);
  const isChanged = output('git', 'status', '--porcelain', '--untracked-files=no') !== '';
  const build = `${time.replace(/[-:]/g, '').replace('T', '.')}.g${hash}`;
  return `${manifest.version}+${build}${isChanged ? '.dirty' : ''}`;
}

/** Copies what the npm package has, its dependencies and Node. */
function copyProgram() {
  const dependencies = Object.entries(readJson('package-lock.json').packages)
    .filter(([path, { dev }]) => path !== '' && !dev && existsSync(join(root, path)))
    .map(([path]) => path);
  const filter = (source) => !UNNEEDED.test(relative(root, source));
  for (const path of [...manifest.files.filter((each) => !each.startsWith('!')), ...dependencies]) {
    cpSync(join(root, path), join(stage, HOME, path), {
      recursive: true,
      dereference: true,
      filter,
    });
  }
  write(`${HOME}/package.json`, `${JSON.stringify({ ...manifest, version }, null, 2)}\n`);
  cpSync(node, join(stage, HOME, 'node'));
}

async function addSystemFiles() {
  const { systemdFiles } = await import('../dist/src/cli/systemd-unit.js');
  const { DEFAULT_CONFIG_FILE } = await import('../dist/src/cli/config-file.js');
  const { COMPLETION_SCRIPTS } = await import('../dist/src/cli/completion.js');
  const files = { node: `${HOME}/node`, program: `${HOME}/bin/dwcp.js` };
  write('/usr/bin/dwcp', `#!/bin/sh\nexec ${files.node} ${files.program} "$@"\n`, 0o755);
  const units = systemdFiles({ ...files, config: DEFAULT_CONFIG_FILE });
  for (const [path, text] of Object.entries(units)) write(`/lib/systemd/system/${path}`, text);
  write('/usr/share/bash-completion/completions/dwcp', COMPLETION_SCRIPTS.bash);
  write('/usr/share/zsh/vendor-completions/_dwcp', COMPLETION_SCRIPTS.zsh);
  write('/usr/share/fish/vendor_completions.d/dwcp.fish', COMPLETION_SCRIPTS.fish);
  write('/usr/share/doc/dwcp/copyright', readFileSync(join(root, 'LICENSE')));
  const prefix = dirname(dirname(node));
  const licence = ['LICENSE', 'share/doc/nodejs/LICENSE', 'share/doc/nodejs/copyright']
    .map((path) => join(prefix, path))
    .find(existsSync);
  if (licence === undefined) throw new Error(`Node's licence was not found under ${prefix}`);
  write('/usr/share/doc/dwcp/copyright.node', readFileSync(licence));
}

function addControlFiles() {
  const glibc = process.report.getReport().header.glibcVersionRuntime;
  const fields = {
    Package: 'dwcp',
    Version: version,
    Architecture: architecture,
    Maintainer: 'The dwcp authors',
    Section: 'admin',
    Priority: 'optional',
    'Installed-Size': Number.parseInt(output('du', '-sk', stage), 10),
    Depends: `libc6 (>= ${glibc}), libgcc-s1, libstdc++6, iproute2`,
    Recommends: 'libgcrypt20',
    // Not recommended, because apt would then install Debian 12's QEMU, which is too old.
    Suggests: 'qemu-system-x86 (>= 1:9), qemu-utils, swtpm, libibverbs1, librdmacm1',
    Description: `live migration of VMs\n ${manifest.description}`,
  };
  const lines = Object.entries(fields).map(([name, value]) => `${name}: ${value}\n`);
  write('/DEBIAN/control', lines.join(''));
  // An agent loads code on demand, so it must not outlive its files. Its VMs keep running.
  const scripts = {
    postinst: 'systemctl daemon-reload && systemctl try-restart dwcp.service',
    prerm: '[ "$1" != remove ] || systemctl stop dwcp.service',
    postrm: 'systemctl daemon-reload',
  };
  for (const [name, line] of Object.entries(scripts)) {
    write(`/DEBIAN/${name}`, `#!/bin/sh\n[ -d /run/systemd/system ] || exit 0\n${line}\n`, 0o755);
  }
}

function refuseSharedNode() {
  const libraries = [...output('ldd', node).matchAll(/(\S+) =>/g)].map(([, name]) => name);
  const others = libraries.filter((name) => !BASE_LIBRARY.test(name));
  if (others.length === 0) return;
  fail(
    `this ${basename(node)} needs ${others.join(', ')}. Use Node from nodejs.org or NodeSource.`,
  );
}

function write(path, content, mode = 0o644) {
  mkdirSync(dirname(join(stage, path)), { recursive: true });
  writeFileSync(join(stage, path), content, { mode });
}

function readJson(path) {
  return JSON.parse(readFileSync(join(root, path), 'utf8'));
}

function output(program, ...args) {
  return execFileSync(program, args, { cwd: root, encoding: 'utf8' }).trim();
}

function fail(reason) {
  console.error(`dwcp package: ${reason}`);
  process.exit(1);
}
