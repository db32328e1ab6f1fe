// Mutation testing: applies each patch in test/planted to a copy of the checkout, rebuilds, and
// requires the test that the patch names to fail.
//
// A patch begins with the lines `test: PATH-PART` and `name: part of the failing test's name`. An
// optional line `says: TEXT` gives text that the failure must print. `--kvm` uses the patches in
// test/planted/kvm, whose tests need the KVM lab. `--mistakes` uses the patches in
// sim/museum/mistakes that name a test.
import { spawnSync } from 'node:child_process';
import {
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const isKvm = process.argv.includes('--kvm');
const isMuseum = process.argv.includes('--mistakes');
const planted = isKvm ? 'test/planted/kvm' : 'test/planted';
const folder = join(root, isMuseum ? 'sim/museum/mistakes' : planted);
const limitMs = isKvm ? 3_600_000 : 300_000;
const wanted = process.argv.slice(2).filter((arg) => !arg.startsWith('--'));
const patches = readdirSync(folder)
  .filter((name) => name.endsWith('.patch'))
  .filter((name) => !isMuseum || readFileSync(join(folder, name), 'utf8').startsWith('test: '))
  .filter((name) => wanted.length === 0 || wanted.some((part) => name.includes(part)))
  .sort();
if (patches.length === 0) {
  console.error('no planted fault matches');
  process.exit(1);
}

let missed = 0;
for (const patch of patches) {
  const text = readFileSync(join(folder, patch), 'utf8');
  const test = header(text, 'test');
  const name = header(text, 'name');
  const says = /^says: (.+)$/m.exec(text)?.[1] ?? '✖';
  const copy = mkdtempSync(join(tmpdir(), 'dwcp-planted-'));
  try {
    copyCheckout(copy);
    must(copy, 'patch', ['-p1', '--fuzz=0', '-i', join(folder, patch)]);
    must(copy, process.execPath, ['scripts/setup.mjs']);
    const run = spawnSync(process.execPath, ['scripts/test.mjs', test, '--name', name], {
      cwd: copy,
      encoding: 'utf8',
      timeout: limitMs,
    });
    const lines = run.stdout.split('\n');
    const complaint = lines.find((line) => line.includes(says));
    const failed = lines.some((line) => line.includes('✖') && line.includes(name));
    const red = failed && complaint !== undefined;
    console.log(`${red ? 'caught' : 'MISSED'}  ${patch}  by "${name}" in ${test}`);
    if (red && says !== '✖') console.log(`        ${complaint.trim()}`);
    if (!red) {
      missed += 1;
      console.error(run.stdout.slice(-3000), run.stderr.slice(-2000));
    }
  } finally {
    rmSync(copy, { recursive: true, force: true });
  }
}
console.log(`planted faults: ${patches.length - missed} caught, ${missed} missed`);
process.exit(missed === 0 ? 0 : 1);

function header(text, key) {
  const value = new RegExp(`^${key}: (.+)$`, 'm').exec(text)?.[1];
  if (value !== undefined) return value;
  console.error(`a planted fault needs a line "${key}: ..."`);
  process.exit(1);
}

/** The copy includes the build output, so that only patched files are rebuilt. */
function copyCheckout(copy) {
  for (const name of readdirSync(root)) {
    if (['.git', 'node_modules', '.cache'].includes(name)) continue;
    cpSync(join(root, name), join(copy, name), {
      recursive: true,
      preserveTimestamps: true,
      filter: (path) => !/\/build\/(sanitize|lab\/package)$/.test(path),
    });
  }
  const packages = join(root, 'node_modules');
  mkdirSync(join(copy, 'node_modules'));
  for (const name of readdirSync(packages)) {
    const [from, to] = [join(packages, name), join(copy, 'node_modules', name)];
    // node-addon-api is copied: a symlink would change the compiler's include path and force a full rebuild.
    if (name === 'node-addon-api') cpSync(from, to, { recursive: true, preserveTimestamps: true });
    else symlinkSync(from, to);
  }
}

function must(cwd, command, args) {
  const run = spawnSync(command, args, { cwd, encoding: 'utf8' });
  if (run.status === 0) return;
  console.error(`${command} ${args.join(' ')} failed:\n${run.stdout}${run.stderr}`);
  process.exit(1);
}
