import assert from 'node:assert/strict';
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { replaceFile } from '../../src/util/replace-file.ts';

const root = mkdtempSync(join(tmpdir(), 'dwcp-replace-'));
after(() => rmSync(root, { recursive: true }));

test('a leftover temporary file lends the new file neither its mode nor its target', () => {
  const [file, other] = [join(root, 'key'), join(root, 'other')];
  writeFileSync(other, 'untouched', { mode: 0o644 });
  symlinkSync(other, `${file}.new`);
  replaceFile(file, 'secret', { mode: 0o600 });
  assert.equal(readFileSync(file, 'utf8'), 'secret');
  assert.equal(statSync(file).mode & 0o777, 0o600);
  assert.equal(readFileSync(other, 'utf8'), 'untouched');
});

test('a replacement that fails leaves no temporary file', () => {
  const parent = join(root, 'failing');
  mkdirSync(join(parent, 'directory'), { recursive: true });
  assert.throws(() => replaceFile(join(parent, 'directory'), 'text'), { code: 'EISDIR' });
  assert.deepEqual(readdirSync(parent), ['directory']);
});
