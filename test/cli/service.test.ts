import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { hostRemovedError } from '../../src/actors/consensus/owner-records.ts';
import { EXIT_PERMANENT_FAILURE } from '../../src/agent/lifecycle/exit-status.ts';
import { SystemdNotifier } from '../../src/agent/lifecycle/systemd-notifier.ts';
import { agentUnitText } from '../../src/cli/systemd-unit.ts';
import { DwcpError } from '../../src/util/errors.ts';

const FILES = { node: process.execPath, program: '/opt/dwcp/bin/dwcp.js' };
/** Run the analyzer as `nobody`, since checking a unit file needs no privileges. */
const NOBODY = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : {};
const hasAnalyzer = spawnSync('systemd-analyze', ['--version'], NOBODY).status === 0;

test('the systemd unit kills only the agent process, and escapes special characters in paths', () => {
  const unit = agentUnitText({ ...FILES, config: '/etc/my "100%" $hosts/agent.yaml' });
  assert.match(unit, /^KillMode=process$/m);
  assert.match(unit, /--config "\/etc\/my \\"100%%\\" \$\$hosts\/agent\.yaml"$/m);
});

test('systemd-analyze accepts the unit, also with the documented drop-in for embedding programs', {
  skip: !hasAnalyzer && 'no systemd-analyze',
}, () => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-unit-'));
  try {
    chmodSync(directory, 0o755);
    const file = join(directory, 'dwcp.service');
    writeFileSync(file, agentUnitText({ ...FILES, config: '/etc/dwcp/my agent.yaml' }));
    const complaints = (): readonly string[] => {
      const options = { encoding: 'utf8', ...NOBODY } as const;
      const { stderr } = spawnSync('systemd-analyze', ['verify', '--man=no', file], options);
      return stderr.split('\n').filter((line) => line.includes('dwcp.service'));
    };
    assert.deepEqual(complaints(), []);
    const page = new URL('../../../docs/programming/embedding.md', import.meta.url);
    const shown = /```ini\n([^`]+)/.exec(readFileSync(page, 'utf8'))?.[1] ?? assert.fail();
    const dropIn = shown.replace('/usr/lib/dwcp/node', process.execPath);
    mkdirSync(`${file}.d`);
    writeFileSync(`${file}.d/override.conf`, dropIn);
    assert.deepEqual(complaints(), []);
    writeFileSync(`${file}.d/override.conf`, dropIn.replace('ExecStart=\n', ''));
    assert.match(complaints().join(), /more than one ExecStart/);
  } finally {
    rmSync(directory, { recursive: true });
  }
});

test('only an error that a restart cannot fix keeps systemd from restarting the agent', () => {
  process.env['NOTIFY_SOCKET'] = join(tmpdir(), `dwcp-no-socket-${process.pid}`);
  const manager = SystemdNotifier.take() ?? assert.fail();
  assert.equal(process.env['NOTIFY_SOCKET'], undefined);
  const listen = (errno: string) => new DwcpError('ERR_DWCP_LISTEN', 'cannot listen', { errno });
  assert.equal(manager.failed(listen('EADDRINUSE')), EXIT_PERMANENT_FAILURE);
  assert.equal(manager.failed(listen('EADDRNOTAVAIL')), 1);
  assert.equal(manager.failed(new TypeError('a bug')), 1);
  manager.ready('');
  assert.equal(manager.failed(new DwcpError('ERR_DWCP_STORAGE', 'the disk failed')), 1);
  assert.equal(manager.failed(hostRemovedError('a')), EXIT_PERMANENT_FAILURE);
});
