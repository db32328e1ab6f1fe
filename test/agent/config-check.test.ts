/** Runs `dwcp config` on files that no running agent uses. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { loadAgentConfig, parseAgentConfig } from '../../src/agent/config.ts';
import { checkConfig } from '../../src/agent/config-check.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../src/identity/files.ts';
import { checkout } from '../tidy/source-file.ts';

const BIN = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
const env = { DWCP_NO_SETUP: '1', DWCP_LINK_STREAMS: '8' };
const directory = mkdtempSync(join(tmpdir(), 'dwcp-config-'));
const file = join(directory, 'agent.yaml');
const identity = saveNodeIdentity(directory, await issueNodeIdentity(await createAuthority(), 'a'));
writeFileSync(file, JSON.stringify({ id: 'a', listen: '127.0.0.1:0', dataDir: 'data', identity }));
after(() => rmSync(directory, { recursive: true }));

function config(...args: readonly string[]): string {
  return execFileSync(process.execPath, [BIN, 'config', ...args], { encoding: 'utf8', env });
}

test('config check lists the environment overrides of a valid file, and creates no data directory', () => {
  const expected = { file, node: 'a', overrides: ['DWCP_LINK_STREAMS'], warnings: [] };
  assert.deepEqual(JSON.parse(config('check', file, '--json')), expected);
  assert.equal(existsSync(join(directory, 'data')), false);
});

test("config check refuses another host's certificate and an unknown feature flag", () => {
  const sound = loadAgentConfig(file, {});
  assert.throws(() => checkConfig({ ...sound, id: 'b' }), { code: 'ERR_DWCP_IDENTITY' });
  const flagsFile = join(directory, 'flags.yaml');
  writeFileSync(flagsFile, 'warp: { percent: 5 }');
  assert.throws(() => checkConfig({ ...sound, flagsFile }), { code: 'ERR_DWCP_CONFIG' });
});

test('the example configuration needs only the files that the keys commands write', () => {
  const dir = join(directory, 'keys');
  for (const args of [['init'], ['issue', 'host-a', '--out', join(dir, 'host-a')]]) {
    execFileSync(process.execPath, [BIN, 'keys', ...args, '--dir', dir], { env });
  }
  const example = readFileSync(join(checkout, 'docs/agent.example.yaml'), 'utf8')
    .replace('/etc/dwcp/crl.pem', 'crl.pem')
    .replaceAll('/etc/dwcp/', 'host-a/');
  writeFileSync(join(dir, 'agent.yaml'), example);
  assert.deepEqual(checkConfig(loadAgentConfig(join(dir, 'agent.yaml'), {})), []);
});

test('config show prints defaults and overrides as an equivalent configuration file', () => {
  const shown = config('show', file);
  assert.match(shown, /^# DWCP_LINK_STREAMS overrides.*electionMs: \d+.*streams: 8/s);
  assert.deepEqual(parseAgentConfig(shown, {}, 'shown'), loadAgentConfig(file, env));
});
