import assert from 'node:assert/strict';
import { generateKeyPairSync } from 'node:crypto';
import { test } from 'node:test';
import { createEd25519Signatures, rawPublicKey } from '../../src/system/ed25519.ts';
import { toPromise } from '../../src/util/promised.ts';

test('a batch of signature verifications returns its results in order, also for an empty batch', async () => {
  const { privateKey } = generateKeyPairSync('ed25519');
  const keys = createEd25519Signatures({ privateKey, publicKeys: [rawPublicKey(privateKey)] });
  const statement = Uint8Array.of(1);
  const signature = await toPromise<Uint8Array>((done) => keys.sign(statement, done));
  const good = { member: 1, statement, signature };
  const checks = [{ ...good, member: 2 }, good, { ...good, statement: Uint8Array.of(2) }];
  assert.deepEqual(await toPromise((done) => keys.verify(checks, done)), [false, true, false]);
  assert.deepEqual(await toPromise((done) => keys.verify([], done)), []);
});
