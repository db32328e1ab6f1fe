import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { decodeValue, encodeValue } from '../../../src/actors/embedder/documents/values.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { fc } from '../../util/fast-check.ts';

const same = (value: unknown): unknown => value;

test('a value that would not survive a JSON round trip is refused, with the path of the offending part', () => {
  const circular: unknown[] = [];
  circular.push({ back: circular });
  const deep = JSON.parse(`${'['.repeat(101)}${']'.repeat(101)}`);
  for (const [value, message] of [
    [undefined, /value is undefined/],
    [{ a: { b: undefined } }, /value\.a\.b is undefined/],
    [new Array(1), /value\[0\] is undefined/],
    [[1, 2n], /value\[1\] is a bigint/],
    [{ a: -Infinity }, /value\.a is -Infinity/],
    [{ toJSON: () => 1 }, /value\.toJSON is a function/],
    [{ [Symbol('key')]: 1 }, /value is an object with symbol keys/],
    [Object.assign([1], { more: 2 }), /value is an array with named properties/],
    [new Map(), /an instance of Map/],
    [new Uint8Array(1), /an instance of Uint8Array/],
    [{ at: new Date(0) }, /value\.at is an instance of Date/],
    [circular, /value\[0\]\.back is a circular reference/],
    [deep, /more than 100 levels/],
  ] as const) {
    assert.throws(() => encodeValue('write', value, same), { code: 'ERR_DWCP_USAGE', message });
  }
});

test('an object from another realm or without a prototype is accepted as a plain object', () => {
  const value = [runInNewContext('({ a: [1] })'), Object.create(null)];
  assert.equal(encodeValue('write', value, same), '[{"a":[1]},{}]');
});

test('a value whose shared references expand to a billion elements is refused without being expanded', () => {
  let value: unknown = 0;
  for (let level = 0; level < 30; level += 1) value = [value, value];
  assert.throws(() => encodeValue('write', value, same), { code: 'ERR_DWCP_LIMIT' });
});

test('a parse function that returns undefined or a promise is refused', () => {
  assert.throws(() => encodeValue<unknown>('write', 1, () => {}), /must return the value/);
  const later = () => Promise.reject(new Error('late'));
  assert.throws(() => decodeValue('it', '1', later), /must not be asynchronous/);
});

test('any value either round-trips unchanged or is refused with a DwcpError', () => {
  const anything = fc.anything({
    withBigInt: true,
    withBoxedValues: true,
    withDate: true,
    withMap: true,
    withSparseArray: true,
    withTypedArray: true,
  });
  const withoutNegativeZero = (value: unknown): unknown => {
    if (typeof value !== 'object' || value === null) return value === 0 ? 0 : value;
    if (Array.isArray(value)) return value.map(withoutNegativeZero);
    assert.equal(Object.getPrototypeOf(value), Object.prototype);
    return Object.fromEntries(Object.entries(value).map(([k, v]) => [k, withoutNegativeZero(v)]));
  };
  fc.assert(
    fc.property(fc.oneof(anything, fc.jsonValue()), (value) => {
      let text: string;
      try {
        text = encodeValue('write', value, same);
      } catch (error) {
        return assert.ok(error instanceof DwcpError);
      }
      assert.deepEqual(decodeValue('it', text, same), withoutNegativeZero(value));
    }),
  );
});
