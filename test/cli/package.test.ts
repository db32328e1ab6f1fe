/** The package's own checks. test/lab/libvirt/package.long.test.ts runs them on stock hosts. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { judgePackageRemoval } from '../../src/cli/service/removal.ts';
import { checkout, readSources } from '../tidy/source-file.ts';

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

test('a purge deletes all that the agent keeps in its data directory, except the data of VMs', () => {
  const vmData = ['disks', 'dropped-definitions', 'qemu-guests'];
  const keysInTheLog = ['recovery', 'vm'];
  const recordKind = /const \w+_(?:KEY|PREFIX|DIRECTORY) = '([a-z-]+)\//g;
  const path = /(?:join|resolve)\([\w.#]*dataDir, (?:'([\w.-]+)'|([A-Z_]+))/g;
  const names = readSources('src', ['.ts']).flatMap(({ text }) =>
    [...text.matchAll(recordKind), ...text.matchAll(path)].map(
      ([, name, constant]) => name ?? new RegExp(`${constant} = '(.*)'`).exec(text)?.[1] ?? '?',
    ),
  );
  assert.ok(names.includes('owner') && names.includes('origin'));
  const script = readFileSync(join(checkout, 'scripts/package/debian/postrm'), 'utf8');
  const purged = /for name in ([^;]*);/.exec(script)?.[1]?.split(/\s+/) ?? [];
  const known = new Set([...purged, ...vmData, ...keysInTheLog]);
  const forgotten = names.filter((name) => !known.has(name));
  assert.deepEqual(
    forgotten,
    [],
    'a leftover makes "dwcp init" refuse the host: list it in postrm',
  );
});
