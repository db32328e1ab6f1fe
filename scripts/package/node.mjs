// Provides the Node that the package bundles: the release in node.json, downloaded once. It comes
// from conda-forge where micromamba is installed, and otherwise from nodejs.org.
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
} from 'node:fs';
import { homedir } from 'node:os';
import { dirname, join } from 'node:path';
import { download } from '../download.mjs';

/** Where a host has it, with `bin/node`, `lib` and `licenses`. */
export const RUNTIME = '/usr/lib/dwcp/runtime';

const pinText = readFileSync(new URL('node.json', import.meta.url), 'utf8');
const pin = JSON.parse(pinText);
const cache = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'dwcp');
const cached = join(cache, `node-${pin.version}-${sha256(pinText).slice(0, 8)}`);

export function copyNode(target) {
  if (process.env.DWCP_BUNDLE_THIS_NODE === '1') {
    return copyInstallation(dirname(dirname(realpathSync(process.execPath))), target);
  }
  cpSync(pinnedRuntime(), target, { recursive: true });
}

/** The cached directory with `bin/node`, `lib` and `licenses`. */
export function pinnedRuntime() {
  if (!existsSync(cached) && process.arch === 'x64') fillCache();
  if (existsSync(cached)) return cached;
  throw new Error(
    `cannot download Node ${pin.version} for ${process.arch}. To bundle this machine's ${process.version} instead, set DWCP_BUNDLE_THIS_NODE=1.`,
  );
}

function fillCache() {
  console.error(`dwcp package: downloading Node ${pin.version} into ${cached} (once)`);
  mkdirSync(cache, { recursive: true });
  const work = mkdtempSync(`${cached}.`);
  const runtime = join(work, 'runtime');
  try {
    if (fromCondaForge(work, runtime) || fromNodejsOrg(work, runtime)) renameSync(runtime, cached);
  } catch (error) {
    // Another build may have been faster.
    if (!existsSync(cached)) throw error;
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}

function fromCondaForge(work, runtime) {
  const prefix = join(work, 'conda');
  const { status, stderr } = download('micromamba', [
    ...['create', '--quiet', '--yes', '--no-deps', '--override-channels', '-c', 'conda-forge'],
    // Without the relocation, OpenSSL would read its configuration from the builder's home.
    ...['--prefix', prefix, '--relocate-prefix', RUNTIME, ...Object.keys(pin.condaForge)],
  ]);
  process.stderr.write(stderr ?? '');
  if (status !== 0) return false;
  for (const [spec, expected] of Object.entries(pin.condaForge)) {
    // micromamba has checked the download against this record.
    const record = JSON.parse(
      readFileSync(join(prefix, 'conda-meta', `${spec.replaceAll('=', '-')}.json`)),
    );
    verify(spec, record.sha256, expected);
    const licences = join(record.extracted_package_dir, 'info/licenses');
    if (existsSync(licences))
      cpSync(licences, join(runtime, 'licenses', record.name), { recursive: true });
  }
  const node = join(prefix, 'bin/node');
  copyStripped(node, join(runtime, 'bin/node'));
  const libraries = execFileSync('ldd', [node], { encoding: 'utf8' }).matchAll(/(\S+) =>/g);
  for (const [, name] of libraries) {
    const library = join(prefix, 'lib', name);
    if (existsSync(library)) copyStripped(library, join(runtime, 'lib', name));
  }
  return true;
}

function fromNodejsOrg(work, runtime) {
  const name = `node-v${pin.version}-linux-x64`;
  const url = `https://nodejs.org/dist/v${pin.version}/${name}.tar.gz`;
  const tarball = join(work, 'node.tar.gz');
  const args = ['-fsSL', '--retry', '2', '--connect-timeout', '20', '-o', tarball, url];
  const { status, error } = spawnSync('curl', args, { stdio: ['ignore', 2, 2] });
  if (error) console.error('dwcp package: the download needs curl: apt-get install curl');
  if (status !== 0) return false;
  verify(url, sha256(readFileSync(tarball)), pin.tarballSha256);
  execFileSync('tar', ['-xzf', tarball, '-C', work]);
  copyInstallation(join(work, name), runtime);
  return true;
}

function copyInstallation(prefix, runtime) {
  const licence = ['LICENSE', 'share/doc/nodejs/LICENSE', 'share/doc/nodejs/copyright']
    .map((path) => join(prefix, path))
    .find(existsSync);
  if (licence === undefined) throw new Error(`Node's licence was not found under ${prefix}`);
  cpSync(licence, join(runtime, 'licenses/nodejs/LICENSE'));
  copyStripped(join(prefix, 'bin/node'), join(runtime, 'bin/node'));
}

function copyStripped(source, target) {
  mkdirSync(dirname(target), { recursive: true });
  execFileSync('strip', ['--strip-unneeded', '-o', target, source]);
}

function verify(what, actual, expected) {
  if (actual !== expected) throw new Error(`${what} has the SHA-256 ${actual}, not ${expected}`);
}

function sha256(content) {
  return createHash('sha256').update(content).digest('hex');
}
