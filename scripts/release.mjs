// Builds an earlier release from this checkout's git history, once, and prints its directory.
// The compatibility tests run it, to test against exactly what users have.
//
//   node scripts/release.mjs 9c376fc72
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, renameSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { cache, locked } from './cache.mjs';

const root = dirname(dirname(fileURLToPath(import.meta.url)));
/** The exit code when the clone's history lacks the commit. */
const EXIT_UNKNOWN = 3;

const [commit = ''] = process.argv.slice(2);
if (!/^[0-9a-f]{7,40}$/.test(commit)) fail(2, 'usage: node scripts/release.mjs COMMIT');
const release = join(cache, `release-${commit}`);
// Two test files that run at once may need the same release.
locked(() => existsSync(release) || build(), `release-${commit}.lock`);
console.log(release);

function build() {
  if (spawnSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: root }).status !== 0) {
    fail(EXIT_UNKNOWN, `the history of this clone lacks ${commit}: fetch it whole`);
  }
  console.error(`dwcp: building release ${commit} into ${release} (once)`);
  const unfinished = `${release}.${process.pid}`;
  mkdirSync(unfinished, { recursive: true });
  try {
    run('sh', ['-c', 'git archive "$0" | tar -x -C "$1"', commit, unfinished], root);
    run(process.execPath, ['scripts/setup.mjs'], unfinished);
    renameSync(unfinished, release);
  } finally {
    rmSync(unfinished, { recursive: true, force: true });
  }
}

function run(command, args, cwd) {
  const { status } = spawnSync(command, args, { cwd, stdio: ['ignore', 2, 2] });
  if (status !== 0) throw new Error(`"${command} ${args.join(' ')}" failed in ${cwd}`);
}

function fail(status, message) {
  console.error(message);
  process.exit(status);
}
