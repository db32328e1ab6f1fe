import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import type { Command } from 'commander';
import { buildProgram } from '../../src/cli/program.ts';

const BIN = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));

function dwcp(...args: string[]) {
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  return spawnSync(process.execPath, [BIN, ...args], { encoding: 'utf8', env });
}

test('a usage error exits with 2 and prints its error code to stderr only', () => {
  for (const args of [
    [],
    ['nope'],
    ['doctor', 'extra'],
    ['demo', '--guest', 'x'],
    ['demo', '--accel', 'kvm'],
    ['status'],
    ['vm', 'claim', 'v'],
    ['limit', '--max-bandwidth', '1MiB/s'],
    ['limit', 'm1'],
    ['limit', 'm1', '--max-bandwidth', 'quick'],
    ['bench', 'raft', '--set', 'size=1MiB'],
  ]) {
    const result = dwcp(...args);
    assert.equal(result.status, 2, `dwcp ${args.join(' ')}: ${result.stderr}`);
    assert.match(result.stderr, /error ERR_DWCP_USAGE: /);
    assert.equal(result.stdout, '');
  }
});

test('a usage error with --json also prints the error as one JSON document', () => {
  const result = dwcp('nope', '--json');
  assert.equal(result.status, 2);
  const document = JSON.parse(result.stdout) as { error: { code: string; hint: string } };
  assert.equal(document.error.code, 'ERR_DWCP_USAGE');
  assert.match(document.error.hint, /--help/);
});

test('help exits 0 and every command has an example', () => {
  const top = dwcp('--help');
  assert.equal(top.status, 0);
  assert.match(top.stdout, /^ {2}doctor /m);
  for (const command of buildProgram().commands) {
    let help = '';
    command.configureOutput({
      writeOut: (text) => {
        help += text;
      },
    });
    command.outputHelp();
    assert.match(help, /Example/, command.name());
  }
});

function commandPaths(command: Command): readonly (readonly string[])[] {
  return [
    [],
    ...command.commands.flatMap((each) => commandPaths(each).map((rest) => [each.name(), ...rest])),
  ];
}

function helpFor(args: readonly string[]): string {
  let help = '';
  const capture = (command: Command): Command => {
    for (const each of command.commands) capture(each);
    return command.configureOutput({
      writeOut: (text) => {
        help += text;
      },
    });
  };
  assert.throws(() => capture(buildProgram()).parse(args, { from: 'user' }), { exitCode: 0 });
  return help;
}

test('-h prints the same as --help for every command', () => {
  const paths = commandPaths(buildProgram());
  assert.ok(paths.length > 60);
  for (const path of paths) {
    const help = helpFor([...path, '-h']);
    assert.ok(help.startsWith(['Usage: dwcp', ...path].join(' ')), help);
    assert.equal(help, helpFor([...path, '--help']));
  }
  assert.equal(dwcp('migrate', '-h').status, 0);
});

test('the help lists every command under a task heading', () => {
  const help = helpFor(['--help']);
  assert.doesNotMatch(help, /^Commands:/m);
  assert.match(help, /^Set up a host:\n {2}doctor /m);
  assert.match(help, /^Run and migrate VMs:\n(?: .*\n)* {2}migrate <vm> /m);
  for (const command of buildProgram().commands) {
    assert.match(help, new RegExp(`^ {2}${command.name()}\\b`, 'm'));
  }
});

test('the cluster command is an alias of the group command', () => {
  assert.equal(helpFor(['cluster', 'add', '-h']), helpFor(['group', 'add', '-h']));
  const { status, stderr } = dwcp('cluster', 'list');
  assert.equal(status, 2);
  assert.match(stderr, /this host is not set up/);
});

test('doctor checks the directory given with --data-dir', () => {
  const result = dwcp('doctor', '--json', '--data-dir', tmpdir());
  assert.equal(result.status, 0, result.stderr);
  assert.ok(result.stdout.includes(tmpdir()), result.stdout);
});

test('doctor reports its checks, with a fix for every finding that is not ok', () => {
  const result = dwcp('doctor', '--json');
  assert.equal(result.status, 0, result.stderr);
  const { findings } = JSON.parse(result.stdout) as {
    findings: { name: string; status: string; value: string; fix: string | null }[];
  };
  const names = findings.map((finding) => finding.name);
  for (const name of ['kernel', 'dirty tracking', 'congestion control', 'RDMA devices', 'qemu']) {
    assert.ok(names.includes(name), `${name} in ${names.join(', ')}`);
  }
  for (const finding of findings) {
    assert.notEqual(finding.value, '');
    assert.equal(finding.fix === null, finding.status === 'ok', finding.name);
  }
});

test('keys are issued, revoked by name or by serial number, and the CRL is renewed', () => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-keys-'));
  try {
    const answer = (...args: string[]): Record<string, unknown> => {
      const result = dwcp('keys', ...args, '--dir', directory, '--json');
      return { status: result.status, ...(JSON.parse(result.stdout) as object) };
    };
    const { status, crlFile } = answer('init');
    assert.deepEqual([status, crlFile], [0, join(directory, 'crl.pem')]);
    for (const node of ['host-a', 'host-b', 'host-a']) answer('issue', node);
    const { added, number, revoked } = answer('revoke', 'host-a');
    assert.deepEqual([(added as string[]).length, number, revoked], [2, 2, 2]);
    const again = answer('revoke', 'host-a', '--days', '7');
    assert.deepEqual([again['added'], again['number'], again['revoked']], [[], 3, 2]);
    const until = Date.parse(`${again['goodUntil']}`) - Date.now();
    assert.ok(until > 6.9 * 86_400_000 && until <= 7 * 86_400_000, `${again['goodUntil']}`);
    assert.deepEqual(answer('revoke', 'gone', '--serial', '0a:bc')['added'], ['ABC']);
    assert.equal(answer('crl')['revoked'], 3);
    const unknown = answer('revoke', 'host-c') as { status: number; error: { code: string } };
    assert.deepEqual([unknown.status, unknown.error.code], [1, 'ERR_DWCP_IDENTITY']);
    for (const args of [
      ['revoke', 'x', '--serial', 'xyz'],
      ['revoke', 'x', '--serial', '00'],
      ['crl', '--days', '0'],
    ]) {
      const wrong = answer(...args) as { status: number; error: { code: string } };
      assert.deepEqual([wrong.status, wrong.error.code], [2, 'ERR_DWCP_USAGE'], args.join(' '));
    }
  } finally {
    rmSync(directory, { recursive: true });
  }
});

test('a command exits quietly with 0 when its output pipe is closed early', () => {
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  const run = `"${process.execPath}" "${BIN}" sim run register --seeds 1..3 --json; echo "exit $?" >&2`;
  const { stdout, stderr } = spawnSync('sh', ['-c', `{ ${run}; } | head -1`], {
    encoding: 'utf8',
    env,
  });
  assert.equal(stdout.trim().split('\n').length, 1);
  assert.equal(stderr, 'exit 0\n');
});
