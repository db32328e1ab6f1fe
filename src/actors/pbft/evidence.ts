/**
 * Stores proof of a faulty host as a JSON document that anyone with the CA certificate can verify.
 */

import { z } from 'zod';
import { checkVoterKey } from '../../identity/voter-key.ts';
import type { VoterKey } from '../../ports/ownership/types.ts';
import type { Storage } from '../../ports/storage.ts';
import { NULL_BATCH } from '../../protocols/pbft/batch.ts';
import { evaluateFaultProof } from '../../protocols/pbft/evidence/evidence.ts';
import { decodeStatement } from '../../protocols/pbft/statement.ts';
import type { SignedStatement, SigningDomain, StatementBody } from '../../protocols/pbft/types.ts';
import { isSignedBy } from '../../system/ed25519.ts';
import { sha256Hex } from '../../system/sha256.ts';
import { type Completion, DwcpError, succeeded } from '../../util/errors.ts';
import type { Parsed } from '../../util/input/json.ts';
import { genesisDigest } from './bootstrap.ts';
import { publicKeysOf } from './keyring.ts';
import type { Evidence, Genesis } from './options.ts';

const EVIDENCE_FORMAT = 'dwcp-evidence-1';
export const EVIDENCE_DIRECTORY = 'evidence/';

export type EvidenceDocument = Parsed<typeof evidenceSchema>;

const voterKeySchema: z.ZodType<VoterKey> = z.strictObject({
  group: z.string(),
  nodeId: z.string(),
  publicKey: z.string(),
  certificatePem: z.string(),
  signature: z.string(),
});

const evidenceSchema = z.strictObject({
  format: z.literal(EVIDENCE_FORMAT),
  accused: z.string(),
  offence: z.string(),
  genesis: z.strictObject({
    group: z.string(),
    era: z.number().int().positive().default(1),
    founders: z.array(voterKeySchema).min(4).max(64),
    checkpointEvery: z.number().int().positive(),
    window: z.number().int().positive(),
  }),
  /** Statements and signatures are base64. `says` is a summary for people, and is not verified. */
  proof: z
    .array(z.strictObject({ says: z.string(), statement: z.base64(), signature: z.base64() }))
    .min(1)
    .max(2),
});

export function evidenceDocument({ genesis, accused, offence, proof }: Evidence): EvidenceDocument {
  const domain = signingDomainOf(genesis);
  return {
    format: EVIDENCE_FORMAT,
    accused,
    offence,
    genesis,
    proof: proof.map(({ statement, signature }) => ({
      says: summarizeStatement(decodeStatement(domain, statement)?.body ?? null),
      statement: Buffer.from(statement).toString('base64'),
      signature: Buffer.from(signature).toString('base64'),
    })),
  };
}

/** Stores proof that a host is faulty, with one record per host and offence. */
export function storeEvidence(storage: Storage, evidence: Evidence, done: Completion<void>): void {
  const { accused, offence } = evidence;
  const text = JSON.stringify(evidenceDocument(evidence));
  const key = `${EVIDENCE_DIRECTORY}${accused}.${offence.replaceAll(' ', '-')}`;
  storage.put(key, new TextEncoder().encode(text), done);
}

/**
 * Lists the hosts that stored evidence proves faulty, with their offences. It reads only the record
 * keys, because the evidence was verified before it was stored.
 */
export function readConvictions(
  storage: Storage,
  done: Completion<readonly Pick<Evidence, 'accused' | 'offence'>[]>,
): void {
  storage.list(EVIDENCE_DIRECTORY, (listing) => {
    if (!listing.ok) return done(listing);
    const convictions = listing.value.map(({ key }) => ({
      accused: key.slice(EVIDENCE_DIRECTORY.length, key.lastIndexOf('.')),
      offence: key.slice(key.lastIndexOf('.') + 1).replaceAll('-', ' '),
    }));
    done(succeeded(convictions));
  });
}

export interface EvidenceVerdict {
  readonly verified: true;
  readonly group: string;
  readonly accused: string;
  readonly offence: string;
}

/**
 * Verifies evidence, trusting only the CA. Throws `ERR_DWCP_CORRUPT`, with the reason, if invalid.
 */
export function checkEvidence(text: string, authorityPem: string): EvidenceVerdict {
  const { genesis, accused, offence, proof } = parseEvidence(text);
  const { group, founders: initialVoters } = genesis;
  for (const voterKey of initialVoters) checkVoterKey(voterKey, authorityPem);
  const names = initialVoters.map(({ nodeId }) => nodeId);
  if (names.some((name, at) => at > 0 && name <= (names[at - 1] ?? ''))) {
    throw invalidEvidenceError('its voters are not sorted by name');
  }
  const publicKeys = publicKeysOf(initialVoters);
  const conviction = evaluateFaultProof(
    {
      domain: signingDomainOf(genesis),
      members: initialVoters.length,
      batchesPerCheckpoint: genesis.checkpointEvery,
      window: genesis.window,
      nullDigest: sha256Hex(NULL_BATCH),
      isSignatureValid: (check) => isSignedBy(publicKeys, check),
    },
    proof.map(decodeSigned),
  );
  if (conviction === null)
    throw invalidEvidenceError('its statements do not prove any host faulty');
  if (names[conviction.accused - 1] !== accused || conviction.offence !== offence) {
    throw invalidEvidenceError(
      `it proves "${conviction.offence}" by ${names[conviction.accused - 1]}, not the offence that it claims`,
    );
  }
  return { verified: true, group, accused, offence };
}

export function parseEvidence(text: string): EvidenceDocument {
  try {
    return evidenceSchema.parse(JSON.parse(text));
  } catch (cause) {
    throw invalidEvidenceError('it is not in the format that "dwcp evidence show" prints', cause);
  }
}

function signingDomainOf(genesis: Genesis): SigningDomain {
  return { group: genesisDigest(sha256Hex, genesis), epoch: genesis.era };
}

function decodeSigned({
  statement,
  signature,
}: EvidenceDocument['proof'][number]): SignedStatement {
  return {
    statement: new Uint8Array(Buffer.from(statement, 'base64')),
    signature: new Uint8Array(Buffer.from(signature, 'base64')),
  };
}

function summarizeStatement(body: StatementBody | null): string {
  if (body === null) return 'unreadable';
  if (!('vote' in body)) return `${body.type} ${'view' in body ? body.view : body.number}`;
  const { view, sequence, digest } = body.vote;
  return `${body.type} view ${view} sequence ${sequence} digest ${digest.slice(0, 16)}`;
}

function invalidEvidenceError(why: string, cause?: unknown): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CORRUPT',
    `this evidence file, which should show that a cluster host misbehaved, proves nothing: ${why}`,
    {
      hint: 'Do not act on it. Get a new copy with "dwcp evidence show" on the host that recorded it.',
      ...(cause === undefined ? {} : { cause }),
    },
  );
}
