/** The cost of verifying a quorum: certificates checked as members do, beside bare Ed25519 on one core. */
import { generateKeyPairSync, type KeyObject, sign, verify } from 'node:crypto';
import type { SignatureCheck } from '../../src/ports/group/signatures.ts';
import { pbftQuorumOf } from '../../src/protocols/consensus/quorum.ts';
import {
  certificateSignatureChecks,
  type ValidationParameters,
} from '../../src/protocols/pbft/certificate.ts';
import { PBFT_LIMITS } from '../../src/protocols/pbft/limits.ts';
import { SignatureVerifier } from '../../src/protocols/pbft/signature-verifier.ts';
import { encodeVoteStatement } from '../../src/protocols/pbft/statement.ts';
import type { Certificate } from '../../src/protocols/pbft/types.ts';
import { createEd25519Signatures, publicKeyOf, rawPublicKey } from '../../src/system/ed25519.ts';
import { assert } from '../../src/util/assert.ts';
import { toPromise } from '../../src/util/promised.ts';
import type { BenchResult, BenchRunOptions } from '../document.ts';
import { measureCase } from '../harness.ts';

const GROUP = '1'.repeat(64);

type Check = (certificates: readonly (readonly SignatureCheck[])[]) => Promise<void>;

export async function measureCertificates(
  members: number,
  { quick, onProgress }: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const rules = rulesOf(members);
  const keys = Array.from({ length: members }, () => generateKeyPairSync('ed25519').privateKey);
  const count = quick ? 8 : 200;
  const certificates = Array.from({ length: count }, (_each, at) =>
    certificateSignatureChecks(rules, certificateOf(rules, keys, at + 1), 'commit'),
  );
  const publicKeys = keys.map(rawPublicKey);
  const [privateKey] = keys;
  assert(privateKey !== undefined, 'a group has members');
  const signatures = createEd25519Signatures({ privateKey, publicKeys });
  const believe = async (checks: readonly SignatureCheck[]): Promise<void> => {
    const valid = await toPromise<readonly boolean[]>((done) => signatures.verify(checks, done));
    assert(!valid.includes(false), 'every signature is good');
  };
  // Known signatures come again as other bytes, which the gate has to compare.
  const gate = verifierWithCachedChecks(structuredClone(certificates.flat()));
  const ways: Readonly<Record<string, Check>> = {
    'one by one': async (all) => {
      for (const checks of all) await believe(checks);
    },
    'many at once': async (all) => void (await Promise.all(all.map(believe))),
    known: async (all) => {
      for (const checks of all)
        assert(
          checks.every((check) => gate.isCached(check)),
          'it is known',
        );
    },
  };
  const plain = publicKeys.map(publicKeyOf);
  const bare: Check = async (all) => {
    for (const { member, statement, signature } of all.flat()) {
      const key = plain[member - 1];
      assert(key !== undefined && verify(null, statement, key, signature), 'it is good');
    }
  };
  const rate = (check: Check) => async (): Promise<number> => {
    const startedMs = performance.now();
    await check(certificates);
    return count / ((performance.now() - startedMs) / 1000);
  };
  const results: BenchResult[] = [];
  for (const [name, check] of Object.entries(ways)) {
    results.push(
      await measureCase({
        case: `${pbftQuorumOf(members)} signatures of ${members} members, ${name}`,
        unit: 'certificates/s',
        higherIsBetter: true,
        floor: null,
        onProgress,
        repetitions: quick ? 2 : 7,
        warmups: quick ? 0 : 1,
        ours: { name: 'dwcp', run: rate(check) },
        peers: [{ name: 'Ed25519 of OpenSSL, one core', run: rate(bare) }],
      }),
    );
  }
  return results;
}

function rulesOf(members: number): ValidationParameters {
  const { checkpointEvery, window } = PBFT_LIMITS;
  return {
    domain: { group: GROUP, epoch: 1 },
    members,
    batchesPerCheckpoint: checkpointEvery,
    window,
  };
}

function certificateOf(
  rules: ValidationParameters,
  keys: readonly KeyObject[],
  sequence: number,
): Certificate {
  const vote = { view: 1, sequence, digest: '2'.repeat(64) };
  const signatures = keys.slice(0, pbftQuorumOf(rules.members)).map((key, at) => {
    const statement = encodeVoteStatement(rules.domain, at + 1, 'commit', vote);
    return { member: at + 1, signature: new Uint8Array(sign(null, statement, key)) };
  });
  return { vote, signatures };
}

/** The gate of a member that has checked these signatures before. */
function verifierWithCachedChecks(checks: readonly SignatureCheck[]): SignatureVerifier {
  const gate = new SignatureVerifier(0, () => {});
  for (const check of checks) gate.cacheVerified(check);
  return gate;
}
