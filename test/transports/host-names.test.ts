import assert from 'node:assert/strict';
import dns from 'node:dns';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { lookupWithLastAnswer } from '../../src/transports/host-names.ts';

test("a peer's last address is used while DNS hangs, and its new one once DNS answers", async (t) => {
  const queries: ((error: null, address: string, family: number) => void)[] = [];
  t.mock.method(dns, 'lookup', (_host: string, _options: object, done: never) =>
    queries.push(done),
  );
  const lookUp = () => promisify(lookupWithLastAnswer)('peer.test', {});
  const first = lookUp();
  queries.pop()?.(null, '127.0.0.2', 4);
  assert.deepEqual([await first, await lookUp(), await lookUp()], Array(3).fill('127.0.0.2'));
  assert.equal(queries.length, 1);
  queries.pop()?.(null, '127.0.0.3', 4);
  assert.equal(await lookUp(), '127.0.0.3');
});
