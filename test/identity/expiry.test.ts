import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { Credentials } from '../../src/identity/credentials.ts';
import { expiryWarnings } from '../../src/identity/expiry.ts';
import { saveAuthority, saveNodeIdentity } from '../../src/identity/files.ts';
import { crlFileOf, signNextCrl } from '../../src/identity/revocation-signing.ts';

const DAY_MS = 86_400_000;

test('a certificate or CRL that expires within 30 days causes a warning with the command that renews it', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-expiry-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const authority = await createAuthority();
  saveAuthority(directory, authority);
  await signNextCrl(directory, []);
  const files = saveNodeIdentity(join(directory, 'a'), await issueNodeIdentity(authority, 'a'));
  const credentials = Credentials.load({ ...files, crlFile: crlFileOf(directory) });
  assert.deepEqual(expiryWarnings(credentials), []);
  const listEndsMs = credentials.revocationList?.nextUpdateMs ?? assert.fail();
  const { certificatePem } = credentials.identity;
  const nodeEndsMs = Date.parse(new X509Certificate(certificatePem).validTo);
  const at = (nowMs: number): readonly string[] => expiryWarnings(credentials, nowMs);
  assert.deepEqual(at(listEndsMs - 31 * DAY_MS), []);
  const [list, ...more] = at(listEndsMs - 29 * DAY_MS);
  assert.match(list ?? '', /^the CRL .* is valid until .*dwcp keys crl/);
  assert.deepEqual(more, []);
  assert.ok(at(nodeEndsMs - 31 * DAY_MS).every((each) => !/of this host/.test(each)));
  assert.ok(
    at(nodeEndsMs - 29 * DAY_MS).some((each) =>
      /of this host is valid until.*keys issue a/.test(each),
    ),
  );
  assert.ok(at(nodeEndsMs + 1).some((each) => /of this host expired on/.test(each)));
});
