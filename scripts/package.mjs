// Packs a built checkout into a Debian package, and prints its path. scripts/package/ has its parts.
//
//   node scripts/package.mjs [DIRECTORY]      default: build/
import { execFileSync } from 'node:child_process';
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';
import { buildSync } from 'esbuild';
import { LIBRARY_DEPENDS, unmetNeeds } from './package/libraries.mjs';
import { copyNode, RUNTIME } from './package/node.mjs';

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const manifest = readJson('package.json');
const MAINTAINER = 'The dwcp authors <maintainers@dwcp.example>';
const HOME = '/usr/lib/dwcp';
const DOCS = '/usr/share/doc/dwcp';
const PROGRAMS = 'native/build/Release';
const SNAPSHOT = `${HOME}/dist/bundle/everyday.snapshot`;
/** An older Node refuses a snapshot on a processor with other features than the builder's. */
const HAS_SNAPSHOT = process.env.DWCP_BUNDLE_THIS_NODE !== '1';
const NODE_SHEBANG = /^#!.*node(?=\n)/;
/** What no host needs: source maps, types, the addon's sources, and builds for another C library. */
const UNNEEDED = /\.map$|\.d\.[cm]?ts$|^native$|-musl$/;
/** What dependencies ship for their own development. */
const DEVELOPMENT =
  /^node_modules\/(?:.*\/(?:\.[^/]+|tests?|benchmarks?|examples?|docs|index\.html)|node-addon-api\/tools|rxjs\/(?:src|dist\/(?:esm5?|bundles)))$/;

if (
  !['dist/bundle/main.js', `${PROGRAMS}/dwcp.node`].every((path) => existsSync(join(root, path)))
) {
  fail('this checkout is not built. Run: npm run package');
}
const { PACKAGED_UNIT_DIRECTORY, systemdFiles } = await import('../dist/src/cli/systemd-unit.js');
const { DEFAULT_CONFIG_FILE } = await import('../dist/src/agent/config-file.js');
const { COMPLETION_SCRIPTS } = await import('../dist/src/cli/completion.js');
const { manualPage } = await import('./package/manual.mjs');

process.umask(0o022);
const files = { node: `${HOME}/node`, program: `${HOME}/bin/dwcp.js`, config: DEFAULT_CONFIG_FILE };
const units = systemdFiles(files);
const { version, date } = describeCommit();
const architecture = output('dpkg', '--print-architecture');
const file = resolve(process.argv[2] ?? join(root, 'build'), `dwcp_${version}_${architecture}.deb`);
const stage = mkdtempSync(join(tmpdir(), 'dwcp-package-'));
process.on('exit', () => rmSync(stage, { recursive: true, force: true }));
copyProgram();
finishProgram();
compileCommand();
addSystemFiles();
addDocuments();
addControlFiles();
// The checkout's permissions depend on the umask of whoever cloned it.
output('chmod', '-R', 'u+w,go-w,g-s,a+rX', stage);
mkdirSync(dirname(file), { recursive: true });
// Debian's archive tools take no zstd, and xz is too slow for a lab that packs at each change.
output('dpkg-deb', '--root-owner-group', '-Zgzip', '-z1', '--build', stage, file);
console.log(file);

/** A version such as 0.4.0~dev+20260131.120000.g1a2b3c4, so that apt sees the build of a later commit as an upgrade. */
function describeCommit() {
  // Debian sorts a tilde before the end of a version, and a hyphen after it.
  const release = manifest.version.replace('-', '~');
  if (!existsSync(join(root, '.git'))) return { version: release, date: new Date() };
  const [seconds, hash] = output('git', 'log', '-1', '--format=%ct %h').split(' ');
  const date = new Date(seconds * 1000);
  const time = date.toISOString().slice(0, 19);
  const isChanged = output('git', 'status', '--porcelain', '--untracked-files=no') !== '';
  const build = `${time.replace(/[-:]/g, '').replace('T', '.')}.g${hash}`;
  return { version: `${release}+${build}${isChanged ? '.dirty' : ''}`, date };
}

/** Copies what the npm package has, its dependencies and Node. */
function copyProgram() {
  const dependencies = Object.entries(readJson('package-lock.json').packages)
    .filter(([path, { dev }]) => path !== '' && !dev && existsSync(join(root, path)))
    .map(([path]) => path);
  const filter = (source) =>
    ![UNNEEDED, DEVELOPMENT].some((each) => each.test(relative(root, source)));
  for (const path of [...manifest.files.filter((each) => !each.startsWith('!')), ...dependencies]) {
    cpSync(join(root, path), join(stage, HOME, path), {
      recursive: true,
      dereference: true,
      filter,
    });
  }
  write(`${HOME}/package.json`, `${JSON.stringify({ ...manifest, version }, null, 2)}\n`);
  try {
    copyNode(join(stage, RUNTIME));
  } catch (error) {
    fail(error.message);
  }
  symlinkSync(relative(HOME, `${RUNTIME}/bin/node`), join(stage, files.node));
}

/** Strips and checks the ELF files, and leaves only programs executable. */
function finishProgram() {
  const binaries = [];
  for (const path of output('find', join(stage, HOME), '-type', 'f').split('\n')) {
    const content = readFileSync(path);
    const start = content.toString('latin1', 0, 4);
    const isBinary = start === '\x7fELF';
    // A host has no "node" on its path.
    const isNodeScript = start.startsWith('#!') && NODE_SHEBANG.test(String(content));
    const isProgram = isBinary ? !/\.node$|\.so\.\d+$/.test(path) : start.startsWith('#!');
    chmodSync(path, isProgram && !isNodeScript ? 0o755 : 0o644);
    if (isBinary) binaries.push(path);
    if (isNodeScript) writeFileSync(path, String(content).replace(NODE_SHEBANG, ''));
  }
  output('strip', '--strip-unneeded', ...binaries.filter((path) => !path.includes(RUNTIME)));
  const unmet = unmetNeeds(binaries);
  if (unmet.length > 0) fail(`a host has only ${LIBRARY_DEPENDS}, but:\n  ${unmet.join('\n  ')}`);
}

/** Replaces the checkout's code cache by one for the package's own Node, and adds the snapshot. */
function compileCommand() {
  const entry = join(stage, 'snapshot-entry.cjs');
  buildSync({
    entryPoints: [join(root, 'scripts/package/snapshot-entry.mjs')],
    outfile: entry,
    bundle: true,
    platform: 'node',
    define: { 'import.meta.url': `"file://${HOME}/dist/src/cli/bundle-loader.js"` },
  });
  const script = join(stage, HOME, 'scripts/code-cache.mjs');
  const snapshotArgs = HAS_SNAPSHOT ? [stage, entry, join(stage, SNAPSHOT)] : [];
  execFileSync(join(stage, files.node), [script, ...snapshotArgs], { stdio: 'pipe' });
  rmSync(entry);
}

/**
 * From the snapshot, a command takes less time than Node alone needs to start. Those that run other
 * programs stay out, because Node does not promise that this works after a snapshot.
 */
function commandScript() {
  const command = `${files.program} "$@"`;
  const shortcut = `case "\${1-} \${2-}" in
  'host drain' | 'host list' | 'host restore' | 'migrate '* | 'status '* | 'vm '*)
    exec ${files.node} --snapshot-blob ${SNAPSHOT} ${command} ;;
esac
`;
  return `#!/bin/sh\n${HAS_SNAPSHOT ? shortcut : ''}exec ${files.node} ${command}\n`;
}

function addSystemFiles() {
  write('/usr/bin/dwcp', commandScript(), 0o755);
  for (const [path, text] of Object.entries(units))
    write(`${PACKAGED_UNIT_DIRECTORY}/${path}`, text);
  write('/usr/share/bash-completion/completions/dwcp', COMPLETION_SCRIPTS.bash);
  write('/usr/share/zsh/vendor-completions/_dwcp', COMPLETION_SCRIPTS.zsh);
  write('/usr/share/fish/vendor_completions.d/dwcp.fish', COMPLETION_SCRIPTS.fish);
  write('/usr/share/lintian/overrides/dwcp', debianFile('lintian-overrides'));
}

function addDocuments() {
  const compress = (text) => gzipSync(text, { level: 9 });
  const changelog = `dwcp (${version}) unstable; urgency=medium

  * Built from the repository, whose history lists the changes.

 -- ${MAINTAINER}  ${date.toUTCString().replace('GMT', '+0000')}
`;
  write('/usr/share/man/man1/dwcp.1.gz', compress(manualPage(manifest.version, date)));
  write(`${DOCS}/changelog.gz`, compress(changelog));
  write(`${DOCS}/copyright`, debianFile('copyright'));
  for (const name of ['liblz4', 'libzstd']) {
    const copyright = `/usr/share/doc/${name}-dev/copyright`;
    if (existsSync(copyright)) write(`${DOCS}/copyright.${name}`, readFileSync(copyright));
  }
  symlinkSync(relative(DOCS, `${HOME}/docs`), join(stage, DOCS, 'manual'));
}

function addControlFiles() {
  const fields = {
    Package: 'dwcp',
    Version: version,
    Architecture: architecture,
    Maintainer: MAINTAINER,
    Section: 'admin',
    Priority: 'optional',
    'Installed-Size': Number.parseInt(output('du', '-sk', stage), 10),
    Depends: `${LIBRARY_DEPENDS}, iproute2, mount`,
    Recommends: 'attr',
    // Not recommended, because apt would then install Debian 12's QEMU, which is too old.
    Suggests: 'qemu-system-x86 (>= 1:9), qemu-utils, swtpm, libibverbs1, librdmacm1',
    Description: `live migration of VMs${manifest.description.replace(/(.{1,78})(?: |$)/g, '\n $1')}`,
  };
  const lines = Object.entries(fields).map(([name, value]) => `${name}: ${value}\n`);
  write('/DEBIAN/control', lines.join(''));
  const services = Object.keys(units).filter((path) => path.endsWith('.service'));
  for (const name of ['preinst', 'postinst', 'prerm', 'postrm']) {
    write(`/DEBIAN/${name}`, debianFile(name).replace('#SERVICES#', services.join(' ')), 0o755);
  }
}

function debianFile(name) {
  return readFileSync(join(root, 'scripts/package/debian', name), 'utf8');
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
