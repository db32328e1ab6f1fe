import assert from 'node:assert/strict';
import { test } from 'node:test';
import { address, formatAddress } from '../../src/util/input/address.ts';
import { guestName, nodeId, shellQuote } from '../../src/util/input/name.ts';
import { flag, integerInRange, keyword } from '../../src/util/input/number.ts';
import { formatValue, listOf, validateInput } from '../../src/util/input/validator.ts';
import { fc } from './fast-check.ts';

test('VM names that libvirt and Proxmox allow are accepted', () => {
  const names = [
    'vm1',
    'Web Server 01',
    'données',
    'ünï-日本',
    "it's",
    '--name',
    'a.b_c',
    '100',
    '~',
  ];
  for (const name of names) assert.equal(guestName.read(name), name);
});

test('a name that is unusable as a file name or in a line of text is rejected with the naming rules', () => {
  const names = ['', ' ', '.', '..', 'a/b', '../../escape', 'new\nline', '\0', '\u2028', '\ud800'];
  for (const name of [...names, 'x'.repeat(241), 'é'.repeat(121), 42, null, undefined, {}]) {
    assert.equal(guestName.read(name), null, formatValue(name));
  }
  assert.throws(() => validateInput(guestName, 'the name of a guest', 'a/b'), {
    code: 'ERR_DWCP_USAGE',
    message: 'the name of a guest cannot be "a/b"',
    hint: /"Web Server 01"/,
  });
});

test('an address is parsed in every common notation', () => {
  const cases = [
    ['127.0.0.1:7000', { host: '127.0.0.1', port: 7000 }],
    ['[::1]:0', { host: '::1', port: 0 }],
    ['[fe80::1%eth0]:7000', { host: 'fe80::1%eth0', port: 7000 }],
    ['localhost:7000', { host: 'localhost', port: 7000 }],
    ['host-a.example.com:65535', { host: 'host-a.example.com', port: 65_535 }],
  ] as const;
  for (const [text, read] of cases) {
    assert.deepEqual(address.read(text), read);
    assert.equal(formatAddress(read), text);
  }
  const wrong = [
    '::1:7000',
    'nowhere',
    ':7000',
    'h:70000',
    'h:',
    '300.1.1.1:1',
    'a b:1',
    '[::g]:1',
  ];
  for (const text of wrong) assert.equal(address.read(text), null, text);
});

test('numeric strings are accepted as numbers, and letter case is ignored', () => {
  const range = integerInRange({ min: 1, max: 64 });
  assert.deepEqual(
    [range.read('4'), range.read(64), range.read('0x4'), range.read('')],
    [4, 64, null, null],
  );
  assert.equal(keyword(['warn', 'error']).read('WARN'), 'warn');
  assert.deepEqual([flag.read('true'), flag.read(false), flag.read('yes')], [true, false, null]);
  assert.deepEqual(listOf(nodeId).read(['a', 'b b']), null);
});

test('no input makes a validator throw or produce a long error message', () => {
  const forms = [
    guestName,
    nodeId,
    address,
    flag,
    integerInRange({ min: 0, max: 9 }),
    listOf(nodeId),
  ];
  fc.assert(
    fc.property(fc.anything(), fc.constantFrom(...forms), (value, form) => {
      form.read(value);
      assert.ok(formatValue(value).length < 100);
    }),
    { examples: [[{ toString: {} }, flag]] },
  );
});

test('a name in a suggested command is quoted as a single shell word', () => {
  const typed = ["it's", 'Web Server 01', 'vm1', '-x'].map(shellQuote);
  assert.deepEqual(typed, ["'it'\\''s'", "'Web Server 01'", 'vm1', "'-x'"]);
});
