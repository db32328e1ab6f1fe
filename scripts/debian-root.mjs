// Builds a Debian root file system in dwcp's cache, once, and prints its path. Needs root.
//
//   node scripts/debian-root.mjs 12|13 [PACKAGE...]
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { cache, locked } from './cache.mjs';
import { CODENAMES, fetched, sourcesOf } from './debian-packages.mjs';
import { download } from './download.mjs';

/** Returns the directory of a minimal Debian with these packages. Nothing may write to it. */
export function debianRoot(release, packages = []) {
  const suite = CODENAMES[release];
  if (suite === undefined) throw new Error(`the Debian release must be 12 or 13, not "${release}"`);
  const name = `${suite}-${createHash('sha256').update(packages.join()).digest('hex').slice(0, 8)}`;
  const root = join(cache, 'roots', name);
  if (existsSync(root)) return root;
  locked(() => existsSync(root) || build(suite, packages, root), `${name}.lock`);
  return root;
}

function build(suite, packages, root) {
  console.error(`dwcp: installing Debian ${suite} into ${root} (once, a few minutes)`);
  // A root file system has setuid programs that get no updates, so other users must not reach it.
  mkdirSync(join(cache, 'roots'), { recursive: true, mode: 0o700 });
  const tools = fetched('mmdebstrap', 'mmdebstrap', [], 'Check the access to deb.debian.org.');
  const draft = `${root}.new`;
  // mmdebstrap does not read this machine's apt settings, such as a proxy.
  const settings = execFileSync('apt-config', ['dump', 'Acquire'], { encoding: 'utf8' })
    .split('\n')
    .filter((line) => /^Acquire::(Check-|https?::)/.test(line));
  const { status, stderr, error } = download('unshare', [
    // No mount or process outlives these namespaces, and each try begins with an empty directory.
    ...['--mount', '--pid', '--kill-child', '--mount-proc'],
    ...['sh', '-c', 'umask 022 && rm -rf --one-file-system "$0" && "$@"', draft],
    ...[
      join(tools, 'usr/bin/mmdebstrap'),
      '--mode=root',
      '--variant=minbase',
      '--dpkgopt=force-unsafe-io',
    ],
    ...[...settings, 'Acquire::Retries "3";'].map((setting) => `--aptopt=${setting}`),
    ...packages.map((name) => `--include=${name}`),
    ...[suite, draft, ...sourcesOf(suite)],
  ]);
  if (status !== 0) throw new Error(`mmdebstrap failed: ${error?.message ?? stderr.slice(-2000)}`);
  for (const path of ['etc/hostname', 'etc/resolv.conf', 'var/lib/dbus/machine-id']) {
    rmSync(join(draft, path), { force: true });
  }
  renameSync(draft, root);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  try {
    console.log(debianRoot(process.argv[2], process.argv.slice(3)));
  } catch (error) {
    console.error(`dwcp: ${error.message}`);
    process.exit(1);
  }
}
