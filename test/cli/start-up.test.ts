/** Guards the start-up time of commands without timing them: by what they load. */
import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { promisify } from 'node:util';
import { stringify } from 'yaml';
import { toGrpcFailure } from '../../src/agent/admin/error.ts';
import { startLocalServer } from '../../src/agent/admin/local-server.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../src/identity/files.ts';
import { checkout } from '../tidy/source-file.ts';

const PROGRAM = `
  import { createRequire } from 'node:module';
  import { loadBundle, loadedFiles } from './dist/src/cli/bundle-loader.js';
  await loadBundle().main(process.argv.slice(1));
  process.exitCode = 0;
  const files = [...loadedFiles].map(([name, { script }]) => [name, script.cachedDataRejected]);
  const outside = Object.keys(createRequire(import.meta.url).cache);
  console.log(JSON.stringify({ files, outside }));
`;

const directory = mkdtempSync(join(tmpdir(), 'dwcp-start-up-'));
after(() => rmSync(directory, { recursive: true }));
const config = join(directory, 'agent.yaml');
const identity = saveNodeIdentity(directory, await issueNodeIdentity(await createAuthority(), 'a'));
// Nothing can listen on port 0, so a command loads its client and then fails.
const listen = '127.0.0.1:0';
writeFileSync(config, stringify({ id: 'a', listen, admin: { listen }, dataDir: '.', identity }));

const localSocket = join(directory, 'run/socket');
after(
  await startLocalServer(localSocket, (_name, _call, reply) => reply(toGrpcFailure('a stand-in'))),
);

async function loadedBy(
  args: readonly string[],
  isLocal = false,
): Promise<{ files: [string, boolean?][]; outside: string[] }> {
  const nodeArgs = ['--input-type=module', '--eval', PROGRAM, '--', ...args];
  const env = { DWCP_CONFIG: config, ...(isLocal && { DWCP_LOCAL_SOCKET: localSocket }) };
  const { stdout } = await promisify(execFile)(process.execPath, nodeArgs, { cwd: checkout, env });
  return JSON.parse(stdout.trim().split('\n').at(-1) ?? '');
}

const BUDGETS = [
  { args: ['--help'], kibMax: 450 },
  { args: ['status'], kibMax: 1900 },
  { args: ['vm', 'list'], kibMax: 950, isLocal: true },
  { args: ['completion', 'bash', 'migrate', ''], kibMax: 1900 },
];

for (const { args, kibMax, isLocal } of BUDGETS) {
  test(`dwcp ${args.join(' ')}${isLocal ? ' through the local socket' : ''} loads at most ${kibMax} KiB of code, all from the code cache`, async () => {
    const { files, outside } = await loadedBy(args, isLocal);
    assert.deepEqual(outside, []);
    assert.deepEqual(
      files.filter(([, isCacheRejected]) => isCacheRejected !== false),
      [],
    );
    const texts = files.map(([name]) => readFileSync(join(checkout, 'dist/bundle', name), 'utf8'));
    const kib = texts.join('').length >> 10;
    assert.ok(kib <= kibMax, `${kib} KiB: load what only some commands need with "await import"`);
  });
}

test('the code cache has what an agent precompiles', async () => {
  const { files } = await loadedBy(['agent', '--config', '/dev/null']);
  // The files that it shares with other commands are cached for those, under other flags.
  const missed = files.filter(([, isCacheRejected]) => isCacheRejected !== false);
  assert.ok(missed.length < files.length / 4, `${missed.length} of ${files.length} files`);
});

test('a bundled package that a command imports on demand has its named exports', () => {
  const args = [join(checkout, 'bin/dwcp.js'), 'config', 'show', config];
  const output = execFileSync(process.execPath, args, { env: { DWCP_NO_SETUP: '1' } });
  assert.match(String(output), /^id: a$/m);
});
