import assert from 'node:assert/strict';
import { test } from 'node:test';
import { z } from 'zod';
import { formatAddress } from '../../src/util/input/address.ts';
import { formatValue } from '../../src/util/input/invalid.ts';
import {
  address,
  flag,
  guestName,
  integerInRange,
  keyword,
  nodeId,
} from '../../src/util/input/schemas.ts';
import { validateInput } from '../../src/util/input/validate.ts';
import { fc } from './fast-check.ts';

const read = (schema: z.ZodType, value: unknown): unknown => schema.safeParse(value).data ?? null;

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
  for (const name of names) assert.equal(read(guestName, name), name);
});

test('a name that is unusable as a file name or in a line of text is rejected with the naming rules', () => {
  const names = ['', ' ', '.', '..', 'a/b', '../../escape', 'new\nline', '\0', '\u2028', '\ud800'];
  for (const name of [...names, 'x'.repeat(241), 'é'.repeat(121), 42, null, undefined, {}]) {
    assert.equal(read(guestName, name), null, formatValue(name));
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
  for (const [text, parsed] of cases) {
    assert.deepEqual(read(address, text), parsed);
    assert.equal(formatAddress(parsed), text);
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
  for (const text of wrong) assert.equal(read(address, text), null, text);
});

test('numeric strings are accepted as numbers, and letter case is ignored', () => {
  const range = integerInRange({ min: 1, max: 64 });
  assert.deepEqual(
    [read(range, '4'), read(range, 64), read(range, '0x4'), read(range, '')],
    [4, 64, null, null],
  );
  assert.equal(read(keyword(['warn', 'error']), 'WARN'), 'warn');
  assert.deepEqual([read(flag, 'true'), read(flag, false), read(flag, 'yes')], [true, false, null]);
  assert.deepEqual(read(z.array(nodeId), ['a', 'b b']), null);
});

test('no input makes a schema throw or produce a long error message', () => {
  const forms = [
    guestName,
    nodeId,
    address,
    flag,
    integerInRange({ min: 0, max: 9 }),
    z.array(nodeId),
  ];
  fc.assert(
    fc.property(fc.anything(), fc.constantFrom(...forms), (value, form) => {
      read(form, value);
      assert.ok(formatValue(value).length < 100);
    }),
    { examples: [[{ toString: {} }, flag]] },
  );
});

test('an error names the option by its path, and says what is allowed', () => {
  const schema = z.strictObject({
    peers: z.array(z.object({ address })).optional(),
    streams: z.union([integerInRange({ min: 1, max: 8 }), keyword(['auto'])]),
  });
  const refusals = [
    [{}, 'streams is missing', /^It must be a whole number from 1 to 8, or auto\.$/],
    [{ streams: '9' }, 'streams cannot be "9"', /from 1 to 8, or auto/],
    [{ peers: [{ address: 'h:70000' }] }, 'peers.0.address cannot be "h:70000"', /HOST:PORT/],
    [{ stream: 1 }, 'unknown key "stream" in the options', /^Use only peers, streams\.$/],
    [7, 'the options cannot be 7', /a map of keys/],
  ] as const;
  for (const [options, message, hint] of refusals)
    assert.throws(() => validateInput(schema, 'the options', options), { message, hint });
});
