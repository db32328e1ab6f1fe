/** Tests the CI script itself: any step that fails, or fails to run, must fail CI. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, parse } from 'node:path';
import { after, test } from 'node:test';
import { checkout } from '../../src/util/checkout.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-ci-'));
after(() => rmSync(directory, { recursive: true }));

/** Creates a checkout with the real CI script and test runner, plus these files. */
function checkoutWith(files: Readonly<Record<string, string>>): string {
  const root = mkdtempSync(join(directory, 'checkout-'));
  for (const path of [
    '.ci',
    'scripts/test.mjs',
    'scripts/test-cost.mjs',
    'scripts/test-exit.mjs',
    'scripts/test-groups.mjs',
    'scripts/test-in-turn.mjs',
    'scripts/test-skips.mjs',
  ]) {
    cpSync(join(checkout, path), join(root, path), { recursive: true });
  }
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text, { mode: 0o755 });
  }
  return root;
}

function run(cwd: string, argv: readonly string[], env: Readonly<Record<string, string>> = {}) {
  const [command = '', ...args] = argv;
  const { status, stdout, stderr } = spawnSync(command, args, {
    cwd,
    encoding: 'utf8',
    // Do not inherit the variables of the enclosing test run.
    env: { PATH: `${cwd}/bin:${process.env['PATH']}`, ...env },
  });
  return { status, said: stdout + stderr };
}

/** Runs .ci/run with fake node and npm, which fail when their arguments match `failing`. */
function gate(failing: string, ...argv: readonly string[]) {
  const program = `#!/bin/sh\necho "ran $* with $DWCP_ALLOWED_SKIPS"\ncase "$*" in ${failing}) exit 3; esac\n`;
  return run(checkoutWith({ 'bin/node': program, 'bin/npm': program }), [
    'bash',
    '.ci/run',
    ...argv,
  ]);
}

function stages(script: string) {
  return run(checkout, ['bash', '-c', `set -euo pipefail; source .ci/stage.sh; ${script}; finish`]);
}

test('the CI gate runs npm test with the list of allowed skips, and passes when all stages pass', () => {
  const { status, said: output } = gate('nothing');
  assert.equal(status, 0, output);
  assert.match(output, /^ran test with .*\/\.ci\/allowed-skips\.json$/m);
  assert.match(output, /0 of 8 stages failed/);
});

test('a failing stage fails the CI gate, is not retried, and does not prevent later stages from running', () => {
  const { status, said: output } = gate('scripts/check.mjs*');
  assert.equal(status, 1);
  assert.equal(output.match(/^ran scripts\/check/gm)?.length, 1);
  assert.match(output, /lint and types: FAILED with status 3/);
  assert.match(output, /long tests of the promise: passed/);
  assert.match(output, /1 of 8 stages failed/);
});

test('a stage that fails in the background fails the CI gate', () => {
  const { status, said: output } = gate('*run?raft*|scripts/test.mjs?test/lab/*');
  assert.equal(status, 1);
  assert.match(output, /seeds: FAILED with status 1/);
  assert.match(output, /cluster of stock hosts: FAILED with status 3/);
});

test('without usable KVM, the CI gate runs the firmware test in the KVM lab', () => {
  const { status, said: output } = gate('*usable.js');
  assert.equal(status, 0);
  assert.match(output, /^ran run lab:kvm -- .*test\/kvm\/firmware/m);
});

test('CI fails on a missing command, a stage that hangs, an empty list of stages or an unknown mode', () => {
  const missing = stages('stage one /nowhere/program; stage two true');
  assert.equal(missing.status, 1);
  assert.match(missing.said, /one: FAILED, could not be run/);
  const hanging = stages('stage_limit_seconds=0.01; stage one sleep 600');
  assert.equal(hanging.status, 1);
  assert.match(hanging.said, /one: FAILED, still running/);
  assert.equal(stages('true').status, 1);
  assert.equal(gate('nothing', 'ful').status, 2);
});

test('a signal to CI stops the running stage, and starts no other', () => {
  const { status, said: output } = stages(
    'stage one sh -c "kill $$; sleep 20; echo survived"; stage two true',
  );
  assert.equal(status, 143);
  assert.doesNotMatch(output, /^survived|ci: two/m);
});

test('the full CI run includes every command of the CI gate, or a more thorough form of it', () => {
  const commandsOf = (output: string): readonly string[] =>
    output.match(/(?<=^ran ).*(?= with )/gm) ?? [];
  const full = gate('nothing', 'full');
  assert.equal(full.status, 0, full.said);
  const inFull = commandsOf(full.said);
  const [promise, cluster] = ['--only-listed .ci/promise.json', 'test/lab/libvirt/gate/cluster'];
  const wholePromise = new RegExp(`${promise} --except test/kvm/firmware$`);
  const larger: Readonly<Record<string, RegExp>> = {
    [`scripts/test.mjs ${cluster}`]: wholePromise,
    [`scripts/test.mjs ${promise} --except test/kvm/firmware,${cluster}`]: wholePromise,
    'scripts/test.mjs test/kvm/firmware': /^run test:kvm-firmware$/,
  };
  // The gate builds these in advance, and the full run when a test needs them. Seeds have their own test.
  const prepared = /--dwcp none true$|^scripts\/release\.mjs| sim run /;
  const missing = commandsOf(gate('nothing').said)
    .filter((command) => !prepared.test(command))
    .filter((command) => !inFull.some((each) => each === command || larger[command]?.test(each)));
  assert.deepEqual(missing, []);
});

test('the gate and the full run have seeds of every scenario, and fail when one of them fails', () => {
  const scenarios = readdirSync(join(checkout, 'sim/scenarios')).map((name) => parse(name).name);
  for (const argv of [[], ['full', 'seeds'], ['full', 'fresh-seeds']]) {
    const { status, said } = gate('*run?raft*', ...argv);
    assert.equal(status, 1);
    assert.deepEqual(said.match(/(?<=^ran .* sim run )\S+/gm)?.sort(), scenarios.sort());
  }
});

/** A clean clone with the fake stages a to d. Stage b fails while build/broken exists. */
function clone() {
  const root = checkoutWith({
    '.gitignore': 'build/\n',
    '.ci/stages': [
      'a node a',
      'b node b && test ! -e build/broken',
      '  covers src/b native',
      'c node c && eval "$ALSO"',
      '  covers native',
      'd .ci/long test/d/ --except test/d/e/\n',
    ].join('\n'),
    'sim/museum/bugs/x.patch':
      'story: X.\ntest: test/x.test.ts\n\n--- a/src/x.ts\n+++ b/src/x.ts\n',
    'bin/node': '#!/bin/sh\necho "ran $* in $DWCP_CI"\n',
    'bin/npm': '#!/bin/sh\necho "ran $* in $DWCP_CI"\n',
  });
  const shell = (script: string): void => {
    const { status, said: output } = run(root, ['bash', '-ec', script]);
    assert.equal(status, 0, output);
  };
  const commit = (script: string): void =>
    shell(`${script}; git add -A; git -c user.name=t -c user.email=t@example.org commit -qm t`);
  commit('git init -q; mkdir build docs');
  const full = (argv: readonly string[] = [], env: Readonly<Record<string, string>> = {}) => {
    const result = run(root, ['.ci/run', 'full', ...argv], env);
    return { ...result, ran: result.said.match(/(?<=^ran )[abc](?= in full$)/gm)?.join('') ?? '' };
  };
  return { root, shell, commit, full };
}

test('a full CI run can be completed over several invocations, and passes only when every stage has passed', () => {
  const { full } = clone();
  const part = full(['b']);
  assert.deepEqual([part.status, part.ran], [0, 'b'], part.said);
  assert.match(part.said, /^ran scripts\/setup\.mjs --tests.*\nran b/m);
  const listed = full(['--list']);
  assert.deepEqual([listed.status, listed.ran], [1, '']);
  assert.match(listed.said, /a: not run\n.* b: passed \([0-9a-f]{8}, .*\n.* c: not run/);
  const rest = full();
  assert.deepEqual([rest.status, rest.ran], [0, 'ac']);
  assert.match(rest.said, /4 of 4 stages passed/);
  assert.equal(full(['--list']).status, 0);
  const unknown = full(['a', 'z']);
  assert.deepEqual([unknown.status, unknown.ran], [2, '']);
});

test("a stage's failure stays in the saved CI results even if the stage passes later", () => {
  const { shell, full } = clone();
  shell('touch build/broken');
  const first = full();
  assert.deepEqual([first.status, first.ran], [1, 'abc']);
  shell('rm build/broken');
  const continued = full();
  assert.deepEqual([continued.status, continued.ran], [1, '']);
  const again = full(['b']);
  assert.deepEqual([again.status, again.ran], [1, 'b']);
  assert.match(full(['--list']).said, /b: FAILED with status 1 .*\n.* b: passed/);
});

test('saved CI results stay valid after a commit that changes only docs, but not after any other commit', () => {
  const { commit, full } = clone();
  assert.equal(full().status, 0);
  commit('touch README.md bin/notes.md docs/picture.png');
  assert.equal(full(['--list']).status, 0);
  commit('touch bin/md');
  assert.match(full(['--list']).said, /0 of 4 stages passed, 0 failed, 4 not run/);
});

test('with uncommitted changes, saved CI results are neither read nor written', () => {
  const { shell, full } = clone();
  full(['a']);
  shell('touch untracked');
  const dirty = full();
  assert.deepEqual([dirty.status, dirty.ran], [0, 'abc']);
  shell('rm untracked');
  const changed = full(['c'], { ALSO: 'touch untracked' });
  assert.equal(changed.status, 1);
  assert.match(changed.said, /the tree changed while c ran/);
  shell('rm untracked');
  assert.match(full(['--list']).said, /1 of 4 stages passed, 0 failed, 3 not run/);
});

test('a change runs the stages that cover it and the bugs that name its files, and nothing else', () => {
  const { root, shell, commit } = clone();
  const calledFor = (path: string) => {
    shell(`mkdir -p ${dirname(path)}; echo changed >> ${path}`);
    const { said } = run(root, ['.ci/run', 'changed', 'HEAD', '--list']);
    commit('true');
    return said.match(/\S+(?=: not run$)/gm) ?? [];
  };
  assert.deepEqual(calledFor('src/b/file.ts'), ['b']);
  assert.deepEqual(calledFor('src/bb.ts'), []);
  assert.deepEqual(calledFor('test/d/one.long.test.ts'), ['d']);
  for (const path of ['src/x.ts', 'test/x.test.ts', 'sim/museum/bugs/x.patch']) {
    assert.deepEqual(calledFor(path), ['bug-x']);
  }
  commit('mkdir native; touch native/a.cc build/broken');
  const { status, said } = run(root, ['.ci/run', 'changed', 'HEAD~2']);
  assert.equal(status, 1);
  assert.deepEqual(said.match(/(?<=^ran )(?:[abc]|bin.*)(?= in changed$)/gm), [
    'b',
    'c',
    'bin/dwcp.js sim museum --range 1 --bug-seconds 900 --only x',
  ]);
  assert.equal(run(root, ['.ci/run', 'changed', 'no-such-commit']).status, 2);
});

test("fresh seeds change with the code, and neither with the docs nor from run to run; the gate's never do", () => {
  const { root, commit } = clone();
  const seedOfTests = (DWCP_CI: string) => run(root, ['.ci/seed'], { DWCP_CI }).said;
  const fixed = () => [run(root, ['.ci/seeds', 'gate']).said, seedOfTests('gate'), seedOfTests('')];
  const fresh = () => [
    run(root, ['.ci/seeds', 'fresh']).said,
    seedOfTests('changed'),
    seedOfTests('full'),
  ];
  const [firstFixed, firstFresh] = [fixed(), fresh()];
  commit('touch docs/page.md');
  assert.deepEqual(fresh(), firstFresh);
  commit('touch code.ts');
  assert.deepEqual(fixed(), firstFixed);
  for (const [at, each] of fresh().entries()) assert.notEqual(each, firstFresh[at]);
});

test('the CI gate runs every stage, regardless of the saved results of a full run', () => {
  const { root, commit, full } = clone();
  commit(`cp '${join(checkout, '.ci/stages')}' .ci`);
  assert.equal(full(['quick']).status, 0);
  const { said: output } = run(root, ['.ci/run']);
  assert.match(output, /^ran test in gate$/m);
  assert.match(output, /0 of 8 stages failed/);
});

test('a skipped test fails the run unless the list of allowed skips has its name, its skip message and a reason', () => {
  const root = checkoutWith({
    'test/a.test.ts': '',
    'dist/test/a.test.js': `const { describe, test } = require('node:test');
      test('runs', () => {});
      test('by option', { skip: 'no disk' }, () => {});
      test('from inside', (t) => t.skip('no disk'));
      test('unfinished', { todo: 'no disk' }, () => { throw new Error(); });
      describe('a suite', { skip: 'no disk' }, () => {});`,
  });
  const withList = (...list: readonly object[]) => {
    writeFileSync(join(root, 'list'), JSON.stringify(list));
    return run(root, [process.execPath, 'scripts/test.mjs'], { DWCP_ALLOWED_SKIPS: 'list' });
  };
  const tests = ['by option', 'from inside', 'unfinished', 'a suite'];
  const entry = { tests, when: 'no disk', reason: 'Few machines have one.' };
  const listed = withList(entry);
  assert.equal(listed.status, 0, listed.said);
  const unlisted = withList(
    { ...entry, tests: ['another test'] },
    { ...entry, when: 'no root' },
    { ...entry, reason: '' },
  );
  assert.equal(unlisted.status, 1);
  assert.deepEqual(unlisted.said.match(/(?<=NOT RUN: ")[^"]+/g), tests);
});

/** Runs these quick test files. Each has one test, whose name lists the files that its process has loaded. */
function runQuick(codeByName: Readonly<Record<string, string>>) {
  const files = Object.entries(codeByName).flatMap(([name, code]) => [
    [`test/some/${name}.test.ts`, ''],
    [
      `dist/test/some/${name}.test.js`,
      `import { after, test } from 'node:test';\n${code};
      globalThis.loaded = (globalThis.loaded ?? '') + '${name}';
      test('loaded ' + loaded, () => {});`,
    ],
  ]);
  const root = checkoutWith({
    ...Object.fromEntries(files),
    'package.json': '{ "type": "module" }',
    'dist/test/some/masks.js': 'process.umask(0);',
    'dist/sim/index.js': '',
  });
  return run(root, [process.execPath, 'scripts/test.mjs', '--quick']);
}

test('quick files share a process in turn, unless they or their helpers change it or load the simulator', () => {
  const { status, said: output } = runQuick({
    a: "after(() => { loaded += '.' })",
    b: "process.env.HOME === ''",
    c: 'process.emitWarning = () => {}',
    d: "import './masks.js'",
    e: "import '../../sim/index.js'",
  });
  assert.equal(status, 0, output);
  assert.deepEqual(output.match(/(?<=✔ loaded )\S+/g)?.sort(), ['a', 'a.b', 'c', 'd', 'e']);
});

test('a file that fails in a test, in a hook or as it loads fails the run, and the next file still runs', () => {
  const fail = '() => { throw new Error() }';
  for (const a of [`test(${fail})`, `after(${fail})`, `(${fail})()`]) {
    const { status, said: output } = runQuick({ a, b: '' });
    assert.equal(status, 1, a);
    assert.match(output, /✔ loaded a?b /);
  }
});
