import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type Authority,
  createAuthority,
  issueNodeIdentity,
} from '../../src/identity/authority.ts';
import { Credentials } from '../../src/identity/credentials.ts';
import { CertificateHostSigner } from '../../src/identity/host-signer.ts';

const TEXT = Uint8Array.of(1, 2, 3);
const [ours, other] = [await createAuthority(), await createAuthority()];

async function hostSignerOf(
  authority: Authority,
  host: string,
  authorityPem = authority.certificatePem,
) {
  return new CertificateHostSigner(
    Credentials.of({ ...(await issueNodeIdentity(authority, host)), authorityPem }),
  );
}

test('a signature verifies only for its signer and its exact text, and not when it is truncated', async () => {
  const proof = (await hostSignerOf(ours, 'a')).sign(TEXT);
  const reader = await hostSignerOf(ours, 'b');
  assert.equal(reader.isSignedBy('a', TEXT, proof), true);
  assert.equal(reader.isSignedBy('c', TEXT, proof), false);
  assert.equal(reader.isSignedBy('a', TEXT.subarray(1), proof), false);
  for (let end = 0; end < proof.length; end += 7) {
    assert.equal(reader.isSignedBy('a', TEXT, proof.subarray(0, end)), false);
  }
});

test('a signature by a host of the same name under another CA is accepted only if that CA is trusted too', async () => {
  const proof = (await hostSignerOf(other, 'a')).sign(TEXT);
  const reader = await hostSignerOf(ours, 'b');
  assert.equal(reader.isSignedBy('a', TEXT, (await hostSignerOf(ours, 'a')).sign(TEXT)), true);
  assert.equal(reader.isSignedBy('a', TEXT, proof), false);
  const trusting = await hostSignerOf(ours, 'b', ours.certificatePem + other.certificatePem);
  assert.equal(trusting.isSignedBy('a', TEXT, proof), true);
});
