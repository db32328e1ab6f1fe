import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  attributeAt,
  element,
  findAll,
  formatXml,
  parseXml,
  replaceOrAppendChild,
  textAt,
  updateElements,
  withAttributes,
} from '../../../src/protocols/libvirt/xml.ts';
import { outcomeOf } from '../../../src/util/errors.ts';
import { fc } from '../../util/fast-check.ts';

const DOMAIN = `<domain type='qemu'>
  <name>a &amp; b</name>
  <metadata>
    <my:note xmlns:my='urn:my'>one <b>two</b> three</my:note>
  </metadata>
  <devices>
    <disk device='disk'/>
    <disk device='cdrom'/>
  </devices>
</domain>
`;

test('parsing and serializing a document preserves it, including the text between elements', () => {
  assert.equal(formatXml(parseXml(DOMAIN)), DOMAIN);
});

test('elements are found, changed and removed by path without mutating the original document', () => {
  const root = parseXml(DOMAIN);
  const changed = updateElements(
    replaceOrAppendChild(root, element('name', {}, 'c')),
    'devices/disk',
    (disk) =>
      attributeAt(disk, '', 'device') === 'cdrom' ? null : withAttributes(disk, { device: null }),
  );
  assert.deepEqual(findAll(changed, 'devices/*'), [element('disk')]);
  assert.deepEqual([textAt(root, 'name'), textAt(changed, 'name')], ['a & b', 'c']);
  assert.equal(findAll(root, 'devices/disk').length, 2);
});

test('text and attribute values are escaped, so they cannot inject markup', () => {
  const text = fc.string({ unit: fc.constantFrom(...'<>&\'"]\t\r\n a;#ä😀') });
  fc.assert(
    fc.property(text, text, (value, content) => {
      const root = element('a', { value }, [element('b', {}, content)]);
      assert.deepEqual(parseXml(formatXml(root)), root);
    }),
  );
});

test('entities, deep nesting and huge documents are refused', () => {
  const nested = (depth: number): string => '<a>'.repeat(depth) + '</a>'.repeat(depth);
  for (const text of [
    '<!DOCTYPE a [<!ENTITY b "c">]><a/>',
    '<a>&b;</a>',
    '',
    nested(65),
    nested(100_000),
    `<a>${'b'.repeat(2 ** 20)}</a>`,
  ]) {
    assert.throws(() => parseXml(text), { code: 'ERR_DWCP_PROTOCOL' });
  }
});

test('a corrupted document is either rejected or round-trips through serializing and parsing', () => {
  const piece = fc.constantFrom(
    '',
    '<',
    '>',
    '&',
    "'",
    '<!--',
    '<![CDATA[<]]>',
    '<?a?>',
    '\0',
    'x',
  );
  fc.assert(
    fc.property(fc.nat(DOMAIN.length), fc.nat(20), piece, (at, count, inserted) => {
      const read = outcomeOf(() =>
        parseXml(DOMAIN.slice(0, at) + inserted + DOMAIN.slice(at + count)),
      );
      if (read.ok) assert.deepEqual(parseXml(formatXml(read.value)), read.value);
    }),
    { numRuns: 1000 },
  );
});
