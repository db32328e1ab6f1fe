import assert from 'node:assert/strict';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { copyNvramBeside } from '../../src/hypervisors/libvirt/real/shared-nvram.ts';
import { nvramOf } from '../../src/protocols/libvirt/files.ts';
import { withMovedNvramDeclared, withNvram } from '../../src/protocols/libvirt/shared-nvram.ts';
import { formatXml, parseXml } from '../../src/protocols/libvirt/xml.ts';

function hostFiles(t: TestContext) {
  const local = mkdtempSync(join(tmpdir(), 'dwcp-nvram-'));
  t.after(() => rmSync(local, { recursive: true }));
  const shared = join(local, 'shared');
  const [nvram, disk] = [join(local, 'web_VARS.fd'), join(shared, 'web.qcow2')];
  mkdirSync(shared);
  writeFileSync(disk, '');
  return { local, shared, nvram, disk, copy: () => copyNvramBeside(nvram, disk, undefined) };
}

test('a copy of an NVRAM keeps the original, reuses an equal file and replaces no other', async (t) => {
  const { shared, nvram, copy } = hostFiles(t);
  const [first, second] = ['web_VARS.dwcp-shared.fd', 'web_VARS.dwcp-shared-2.fd'];
  writeFileSync(nvram, 'old');
  assert.deepEqual([await copy(), await copy()], [join(shared, first), join(shared, first)]);
  writeFileSync(nvram, 'new');
  assert.equal(await copy(), join(shared, second));
  const contents = [join(shared, first), join(shared, second), nvram].map((file) =>
    readFileSync(file, 'utf8'),
  );
  assert.deepEqual(contents, ['old', 'new', 'new']);
  assert.equal(readdirSync(shared).length, 3);
});

test('a domain that has never run gets a free name, and libvirt makes the file', async (t) => {
  const { shared, copy } = hostFiles(t);
  writeFileSync(join(shared, 'web_VARS.dwcp-shared.fd'), 'of an earlier domain');
  const path = join(shared, 'web_VARS.dwcp-shared-2.fd');
  assert.deepEqual([await copy(), existsSync(path)], [path, false]);
});

test('nothing is copied beside a link to a shared disk', async (t) => {
  const { local, nvram, disk } = hostFiles(t);
  writeFileSync(nvram, 'variables');
  symlinkSync(disk, join(local, 'link'));
  assert.equal(await copyNvramBeside(nvram, join(local, 'link'), undefined), null);
});

test('each way to name an NVRAM is rewritten', () => {
  for (const os of [
    "<os firmware='efi'/>",
    "<os><nvram template='/t'>/old</nvram></os>",
    "<os><nvram type='file'><source file='/old'/></nvram></os>",
  ]) {
    const moved = withNvram(parseXml(`<domain><name>web</name>${os}</domain>`), '/new');
    assert.equal(nvramOf(moved), '/new');
    assert.doesNotMatch(formatXml(moved), /old/);
  }
});

test('only an NVRAM that dwcp has moved is declared shared, and only once', () => {
  const moved = '/nfs/web_VARS.dwcp-shared.fd';
  assert.deepEqual(withMovedNvramDeclared([], [moved, '/nfs/other_VARS.fd']), [moved]);
  assert.deepEqual(withMovedNvramDeclared(['/nfs'], [moved]), ['/nfs']);
});
