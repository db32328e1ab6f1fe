/** The package's own checks. test/lab/libvirt/package.long.test.ts runs them on stock hosts. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { judgePackageRemoval } from '../../src/cli/service/removal.ts';
import { checkout } from '../tidy/source-file.ts';

const { unmetNeeds } = await import(join(checkout, 'scripts/package/libraries.mjs'));

test('the addon and the helper programs need no more than glibc 2.34', () => {
  const directory = join(checkout, 'native/build/Release');
  const names = readdirSync(directory).filter((name) => name.startsWith('dwcp'));
  assert.ok(names.includes('dwcp.node'));
  assert.deepEqual(unmetNeeds(names.map((name) => join(directory, name))), []);
});

test("the package's dependency check flags binaries that need glibc 2.35 or an extra library such as libtinfo", () => {
  const libgcc = execFileSync('g++', ['-print-file-name=libgcc_s.so.1'], { encoding: 'utf8' });
  assert.match(String(unmetNeeds([libgcc.trim(), '/bin/bash'])), /GLIBC_2\.35.*needs libtinfo/);
});

test('package removal is refused if VMs run on this host or depend on its vote for a quorum', () => {
  const isAllowed = (localVms: string[], vms: string[], links: boolean[]): boolean => {
    const members = [null, ...links].map((connected, at) => ({
      host: `h${at}`,
      vote: 'yes' as const,
      connected,
    }));
    return judgePackageRemoval({ localVms, cluster: { self: 'h0', members, vms } }).isAllowed;
  };
  assert.equal(isAllowed(['web'], ['web'], [true, true]), false);
  assert.equal(isAllowed([], ['web'], [true, true]), true);
  assert.equal(isAllowed([], ['web'], [true, false]), false);
  assert.equal(isAllowed([], ['web'], [true]), false);
  assert.equal(isAllowed([], [], [false, false]), true);
  assert.equal(judgePackageRemoval({ localVms: ['web'], cluster: null }).isAllowed, false);
});
