/** dwcp leaves the state that it shares with the program that embeds it unchanged. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { createAuthority, issueNodeIdentity } from '../../../src/identity/authority.ts';
import { saveAuthority, saveNodeIdentity } from '../../../src/identity/files.ts';
import { signNextCrl } from '../../../src/identity/revocation-signing.ts';

const PROGRAM = fileURLToPath(new URL('./host-program.js', import.meta.url));
const directory = mkdtempSync(join(tmpdir(), 'dwcp-globals-'));
let changes: Record<string, string[]> = {};

before(async () => {
  const authority = await createAuthority();
  saveAuthority(directory, authority);
  // With a CRL, the node also loads the X.509 library.
  const { crlFile } = await signNextCrl(directory, []);
  const identity = {
    ...saveNodeIdentity(directory, await issueNodeIdentity(authority, 'a')),
    crlFile,
  };
  const args = [PROGRAM, join(directory, 'data'), JSON.stringify(identity)];
  changes = JSON.parse(
    execFileSync(process.execPath, args, { encoding: 'utf8', timeout: 120_000 }),
  );
});

after(() => rmSync(directory, { recursive: true, force: true }));

test("importing dwcp changes no global state except zod's own defaults", () => {
  // Every copy of zod keeps its settings in these two globals, and fills in those that are unset.
  assert.deepEqual(changes['dependencies'], [
    'globalThis.__zod_globalConfig',
    'globalThis.__zod_globalRegistry',
  ]);
  assert.deepEqual(changes['dwcp'], [
    'globalThis.__zod_globalConfig.localeError',
    'globalThis.__zod_globalConfig.memoizer',
  ]);
  assert.deepEqual(changes['dwcp/raft'], []);
  assert.deepEqual(changes['dwcp/crdt'], []);
});

test('starting and stopping a node changes no global state', () => {
  assert.deepEqual(changes['a node'], []);
});

test('a bare node does not load gRPC, prom-client or yaml, which only the full agent needs', () => {
  const entry = fileURLToPath(
    new URL('../../../src/actors/assembly/real-dependencies.js', import.meta.url),
  );
  const code = `import(process.argv[1]).then(() => console.log(Object.keys(require.cache).join()))`;
  const loaded = execFileSync(process.execPath, ['--eval', code, entry], { encoding: 'utf8' });
  assert.match(loaded, /node_modules\/nact\//);
  assert.doesNotMatch(loaded, /node_modules\/(?:@grpc|prom-client|yaml)\//);
});

test('importing dwcp/sim changes no shared dependency', () => {
  assert.deepEqual(changes['dwcp/sim'], []);
});
