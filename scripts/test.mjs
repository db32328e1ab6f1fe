// Runs the test files of dist/test whose path contains an argument, or all files.
// `--name TEXT` selects tests by name. `--quick` leaves out `*.long.test.ts`, and `--long` runs only those.
// `--shard I/N` runs every N-th of the files, from the I-th on.
// Tests that need an RDMA guest or libvirt run only when named: `npm run test:rdma`, `npm run test:libvirt`.
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** The budget is processor time, which load hardly changes. A slow machine may need three times as much. */
const QUICK_SECONDS_MAX = 20;
const SLOW_MACHINE = 3;

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const wanted = process.argv.slice(2);
const take = (flag, words = 1) => {
  const at = wanted.indexOf(flag);
  return at < 0 ? null : wanted.splice(at, words).at(-1);
};
const name = take('--name', 2);
const isQuick = take('--quick') !== null;
const isLong = take('--long') !== null;
const [shard, shards] = (take('--shard', 2) ?? '1/1').split('/').map(Number);
const literally = (text) => text.replace(/[.*+?^${}()|[\]\\]/g, '\\$&');
const ON_DEMAND = [
  ...['dist/test/rdma/', 'dist/test/rdma-devices/', 'dist/test/lab/rdma/'],
  'dist/test/lab/libvirt/',
  'dist/test/qemu-matrix/',
];
const files = readdirSync(join(root, 'dist/test'), { recursive: true })
  // The compiler leaves the output of deleted sources behind.
  .filter((name) => existsSync(join(root, 'test', name.replace(/\.js$/, '.ts'))))
  .filter((name) => name.endsWith('.test.js'))
  .map((name) => `dist/test/${name}`)
  .filter((path) =>
    wanted.length === 0
      ? !ON_DEMAND.some((folder) => path.startsWith(folder))
      : wanted.some((part) => path.includes(part)),
  )
  .filter((path) => (isLongFile(path) ? !isQuick : !isLong))
  .sort()
  .filter((_, index) => index % shards === shard - 1);
if (files.length === 0) {
  console.error(`no test file matches ${wanted.join(' ')}`);
  process.exit(1);
}
const folder = mkdtempSync(join(tmpdir(), 'dwcp-test-costs-'));
const costs = join(folder, 'costs');
const result = spawnSync(
  process.execPath,
  // A file that a failure left with open sockets would hold CI for ever: the limit ends it.
  [
    ...['--import', './scripts/test-cost.mjs'],
    // Source maps cost a third of each file's start-up, so only a run of selected files gets them.
    ...(wanted.length > 0 ? ['--enable-source-maps'] : []),
    ...['--test', '--test-reporter=spec', '--test-concurrency=2'],
    ...(name === null ? [] : [`--test-name-pattern=${literally(name)}`]),
    ...['--test-timeout=1200000', ...files],
  ],
  { stdio: 'inherit', cwd: root, env: { ...process.env, DWCP_TEST_COSTS: costs } },
);
reportCosts();
rmSync(folder, { recursive: true });
process.exit(result.status ?? 1);

function isLongFile(path) {
  return path.endsWith('.long.test.js');
}

/** Prints the most expensive files, and the quick files that exceed their budget. */
function reportCosts() {
  const lines = existsSync(costs) ? readFileSync(costs, 'utf8').trim().split('\n') : [];
  const measured = lines.map((line) => JSON.parse(line)).sort((a, b) => b.seconds - a.seconds);
  const sum = measured.reduce((total, { seconds }) => total + seconds, 0);
  const dearest = measured
    .slice(0, 5)
    .map(({ file, seconds }) => `${seconds.toFixed(0)} s ${file}`);
  console.log(`processor time: ${sum.toFixed(0)} s; most in ${dearest.join(', ')}`);
  const long = measured.filter(
    ({ file, seconds }) => !isLongFile(file) && seconds > QUICK_SECONDS_MAX * SLOW_MACHINE,
  );
  for (const { file, seconds } of long) {
    const path = file.replace(/^dist\//, '').replace(/\.js$/, '.ts');
    console.error(
      `${path} took ${seconds.toFixed(0)} s of processor time, and npm test has ${QUICK_SECONDS_MAX} for a file: ` +
        `speed it up, or name it ${path.replace(/\.test\.ts$/, '.long.test.ts')}`,
    );
  }
}
