// Runs the test files of dist/test whose path contains an argument, or all files.
// `--name TEXT` selects tests by name. `--quick` leaves out `*.long.test.ts`, and `--long` runs only those.
// `--shard I/N` runs every N-th file, starting with the I-th. `--jobs N` runs N processes at once.
// `--except A,B` leaves out the files whose path contains A or B. `--except-listed FILE` and `--only-listed FILE` take
// a JSON object whose keys are source paths. `--list` prints the selected files and runs nothing.
// Tests that need a lab or libvirt run only when named or listed, and never with `--no-labs`.
// Random tests start from the seed that .ci/seed prints, or from DWCP_SEED.
// When DWCP_ALLOWED_SKIPS names a list, a skipped test that is not in it fails the run: see test-skips.mjs.
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { groupByProcess } from './test-groups.mjs';
import { countUnlistedSkips } from './test-skips.mjs';

/** The budget is processor time, which load hardly changes. A slow machine may need three times as much. */
const QUICK_SECONDS_MAX = 20;
const SLOW_MACHINE = 3;

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const wanted = process.argv.slice(2);
const take = (flag, count = 1) => {
  const at = wanted.indexOf(flag);
  return at < 0 ? null : wanted.splice(at, count).at(-1);
};
const name = take('--name', 2);
const isQuick = take('--quick') !== null;
// Many quick tests wait for sockets and timers, so two of them would leave a core idle.
const jobs = take('--jobs', 2) ?? (isQuick ? 3 : 2);
const isLong = take('--long') !== null;
const isWithoutLabs = take('--no-labs') !== null;
const isListing = take('--list') !== null;
const except = take('--except', 2)?.split(',') ?? [];
const exceptListed = filesListedIn(take('--except-listed', 2));
const onlyListed = filesListedIn(take('--only-listed', 2));
// Node reports the tests that `--name` leaves out as skipped.
const allowedSkips = name === null ? process.env['DWCP_ALLOWED_SKIPS'] : undefined;
const [shard, shards] = (take('--shard', 2) ?? '1/1').split('/').map(Number);
const literally = (text) => text.replace(/[.*+?^${}()|[\]\\]/g, '\\$&');
const ON_DEMAND = [
  ...['dist/test/rdma/', 'dist/test/rdma-devices/', 'dist/test/lab/rdma/'],
  'dist/test/lab/kvm/',
  'dist/test/lab/nfs/',
  'dist/test/lab/libvirt/',
  'dist/test/qemu-matrix/',
];
const mayUseLabs = !isWithoutLabs && (wanted.length > 0 || onlyListed !== null);
const files = readdirSync(join(root, 'dist/test'), { recursive: true })
  // The compiler leaves the output of deleted sources behind.
  .filter((name) => existsSync(join(root, 'test', name.replace(/\.js$/, '.ts'))))
  .filter((name) => name.endsWith('.test.js'))
  .map((name) => `dist/test/${name}`)
  .filter((path) => wanted.length === 0 || wanted.some((part) => path.includes(compiled(part))))
  .filter((path) => mayUseLabs || !isOnDemand(path))
  .filter((path) => (isLongFile(path) ? !isQuick : !isLong))
  .filter((path) => !except.some((part) => path.includes(part)))
  .filter((path) => !exceptListed?.includes(path) && (onlyListed?.includes(path) ?? true))
  .sort()
  .filter((_, index) => index % shards === shard - 1);
if (files.length === 0) {
  console.error(`no test file matches ${wanted.join(' ')}`);
  process.exit(1);
}
if (isListing) {
  console.log(files.join('\n'));
  process.exit(0);
}
const folder = mkdtempSync(join(tmpdir(), 'dwcp-test-costs-'));
const costs = join(folder, 'costs');
const skips = join(folder, 'skips');
const usesEmulatedHost =
  process.env['LAB_EXCHANGE'] !== undefined ||
  files.some((path) => /^dist\/test\/lab\/(?:kvm\/|libvirt\/(?:apparmor|watchdog))/.test(path));
const limitMs = usesEmulatedHost ? 3_600_000 : 1_200_000;
const seed = execFileSync(join(root, '.ci/seed'), { encoding: 'utf8' }).trim();
const env = { ...process.env, DWCP_TEST_COSTS: costs, DWCP_SEED: seed };
if (isQuick) {
  env.DWCP_CI ??= 'gate';
  // Node 20 parses these at the start of every process, and no quick test downloads with Node.
  delete env.NODE_EXTRA_CA_CERTS;
}
const programs = isQuick ? groupByProcess(root, files, folder) : files;
const result = spawnSync(
  process.execPath,
  // The timeout ends a test file that hangs, or that passes and leaves a socket open.
  [
    ...['--import', './scripts/test-cost.mjs', '--import', './scripts/test-exit.mjs'],
    // Source maps cost a third of each file's start-up, so only selected files get them, and not with --quick.
    ...(wanted.length > 0 && !isQuick ? ['--enable-source-maps'] : []),
    ...['--test', `--test-concurrency=${jobs}`],
    ...['--test-reporter=spec', '--test-reporter-destination=stdout'],
    ...['--test-reporter=./scripts/test-skips.mjs', `--test-reporter-destination=${skips}`],
    ...(name === null ? [] : [`--test-name-pattern=${literally(name)}`]),
    ...[`--test-timeout=${limitMs}`, ...programs],
  ],
  { stdio: 'inherit', cwd: root, env },
);
reportCosts();
if (result.status !== 0) console.error(`to repeat the same random cases, set DWCP_SEED=${seed}`);
const unlistedSkips = allowedSkips ? countUnlistedSkips(skips, allowedSkips) : 0;
rmSync(folder, { recursive: true });
process.exit(result.status === 0 && unlistedSkips === 0 ? 0 : result.status || 1);

function filesListedIn(listPath) {
  if (listPath === null) return null;
  const sources = Object.keys(JSON.parse(readFileSync(listPath, 'utf8')));
  return sources.map((path) => `dist/${compiled(path)}`);
}

function compiled(path) {
  return path.replace(/\.ts$/, '.js');
}

function sourceOf(path) {
  return path.replace(/^dist\//, '').replace(/\.js$/, '.ts');
}

function isOnDemand(path) {
  return ON_DEMAND.some((folder) => path.startsWith(folder));
}

function isLongFile(path) {
  return path.endsWith('.long.test.js');
}

/** Prints each file's time in CI and otherwise that of the slowest, and the quick files that exceed their budget. */
function reportCosts() {
  const lines = existsSync(costs) ? readFileSync(costs, 'utf8').trim().split('\n') : [];
  const measured = lines.map((line) => JSON.parse(line));
  measured.sort((a, b) => b.wallSeconds - a.wallSeconds);
  const row = (wall, processor, what) => `${wall.padStart(8)} ${processor.padStart(10)}  ${what}`;
  console.log(row('time, s', 'processor', 'file'));
  const shown = process.env['DWCP_CI'] === undefined ? measured.slice(0, 5) : measured;
  for (const { file, seconds, wallSeconds } of shown) {
    const what = files.includes(file) ? sourceOf(file) : basename(file);
    console.log(row(wallSeconds.toFixed(1), seconds.toFixed(1), what));
  }
  const sum = measured.reduce((total, { seconds }) => total + seconds, 0);
  console.log(row(process.uptime().toFixed(1), sum.toFixed(1), `all ${measured.length}`));
  const long = measured.filter(
    ({ file, seconds }) =>
      files.includes(file) &&
      !isLongFile(file) &&
      !isOnDemand(file) &&
      seconds > QUICK_SECONDS_MAX * SLOW_MACHINE,
  );
  for (const { file, seconds } of long) {
    const path = sourceOf(file);
    console.error(
      `${path} took ${seconds.toFixed(0)} s of processor time, and npm test has ${QUICK_SECONDS_MAX} for a file: ` +
        `speed it up, or name it ${path.replace(/\.test\.ts$/, '.long.test.ts')}`,
    );
  }
}
