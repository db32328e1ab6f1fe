import assert from 'node:assert/strict';
import { test } from 'node:test';
import { thisHost } from '../../src/cli/doctor/host.ts';
import { probeDomains } from '../../src/cli/doctor/libvirt-domains.ts';

function versionStatus(version: string): string | undefined {
  const run = () => ({ succeeded: true, stdout: `Running against daemon: ${version}`, stderr: '' });
  const findings = probeDomains(
    { ...thisHost(), readText: () => null, access: () => 'usable', run },
    '/made-up',
  );
  return findings.find(({ name }) => name === 'version')?.status;
}

test('dwcp doctor warns about an untested libvirt version, and rejects one that is too old', () => {
  assert.deepEqual(['9.0.0', '10.0.0', '8.10.0', '8.0.0'].map(versionStatus), [
    'ok',
    'warn',
    'warn',
    'missing',
  ]);
});
