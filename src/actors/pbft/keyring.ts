/**
 * This host's PBFT voting key. It is generated on first use, stored in the data directory, and
 * never replaced.
 */

import { createPrivateKey, generateKeyPairSync, type KeyObject, sign } from 'node:crypto';
import type { NodeIdentity } from '../../identity/authority.ts';
import { checkVoterKey, issueVoterKey } from '../../identity/voter-key.ts';
import type { VoterKey } from '../../ports/ownership/types.ts';
import type { Storage } from '../../ports/storage.ts';
import { createEd25519Signatures, isSignedBy, rawPublicKey } from '../../system/ed25519.ts';
import { DwcpError } from '../../util/errors.ts';
import { KEEP_OLD_DATA_DIRECTORY_HINT } from '../../util/hints.ts';
import { toPromise } from '../../util/promised.ts';
import type { Keyring } from './options.ts';

const PRIVATE_KEY_STORAGE_KEY = 'voter/key';
const OWN_VOTER_KEY_STORAGE_KEY = 'voter/card';
const INITIAL_VOTERS_STORAGE_KEY = 'voter/founders';
const BOOT_COUNT_STORAGE_KEY = 'voter/life';
/** The size limit of one certified key. Correct hosts must be able to forward many in one frame. */
const VOTER_KEY_BYTES_MAX = 4096;

export interface OpenedKeyring {
  readonly keyring: Keyring;
  readonly privateKey: KeyObject;
  /** The boot count: one more than at the previous start on this data directory. */
  readonly bootCount: number;
}

export async function openKeyring(
  storage: Storage,
  identity: NodeIdentity,
  group: string,
): Promise<OpenedKeyring> {
  const records = await toPromise<readonly { key: string; value: Uint8Array }[]>((done) =>
    storage.list('voter/', done),
  );
  const textByKey = new Map(
    records.map(({ key, value }) => [key, new TextDecoder().decode(value)]),
  );
  const put = (key: string, text: string): Promise<void> =>
    toPromise<void>((done) => storage.put(key, new TextEncoder().encode(text), done));
  const bootCount = Number(textByKey.get(BOOT_COUNT_STORAGE_KEY) ?? 0) + 1;
  const initialVoters = JSON.parse(textByKey.get(INITIAL_VOTERS_STORAGE_KEY) ?? 'null') as
    | readonly VoterKey[]
    | null;
  const privateKeyPem = textByKey.get(PRIVATE_KEY_STORAGE_KEY);
  const privateKey =
    privateKeyPem === undefined
      ? generateKeyPairSync('ed25519').privateKey
      : createPrivateKey(privateKeyPem);
  if (privateKeyPem === undefined) {
    await put(PRIVATE_KEY_STORAGE_KEY, `${privateKey.export({ format: 'pem', type: 'pkcs8' })}`);
  }
  await put(BOOT_COUNT_STORAGE_KEY, `${bootCount}`);
  // Reuse the stored signature on this host's voting key. Signing the key again would give
  // different bytes, and hosts' proposals for a cluster change match only if their signed keys are
  // identical.
  const storedVoterKey = JSON.parse(
    textByKey.get(OWN_VOTER_KEY_STORAGE_KEY) ?? 'null',
  ) as VoterKey | null;
  const publicKey = Buffer.from(rawPublicKey(privateKey)).toString('hex');
  const isCurrent =
    storedVoterKey?.certificatePem === identity.certificatePem &&
    storedVoterKey.publicKey === publicKey;
  const ownVoterKey = isCurrent ? storedVoterKey : issueVoterKey(identity, group, publicKey);
  if (!isCurrent) await put(OWN_VOTER_KEY_STORAGE_KEY, JSON.stringify(ownVoterKey));
  const keyring = keyringOf({ storage, identity, own: ownVoterKey, initialVoters, privateKey });
  return { keyring, privateKey, bootCount };
}

interface KeyringDependencies {
  readonly storage: Storage;
  readonly identity: NodeIdentity;
  readonly own: VoterKey;
  readonly initialVoters: readonly VoterKey[] | null;
  readonly privateKey: KeyObject;
}

function keyringOf({
  storage,
  identity,
  own: ownVoterKey,
  initialVoters,
  privateKey,
}: KeyringDependencies): Keyring {
  const problemOf = (voterKey: VoterKey): string | null => {
    if (new TextEncoder().encode(JSON.stringify(voterKey)).length > VOTER_KEY_BYTES_MAX)
      return 'a voting key is too large';
    try {
      checkVoterKey(voterKey, identity.authorityPem);
      return null;
    } catch (error) {
      if (error instanceof DwcpError) return error.message;
      throw error;
    }
  };
  let knownVoters = initialVoters;
  return {
    ownVoterKey,
    get initialVoters() {
      return knownVoters;
    },
    problemOf,
    sign: (statement) => ({ voterKey: ownVoterKey, signature: sign(null, statement, privateKey) }),
    isValidSignature: (statement, { voterKey, signature }) =>
      problemOf(voterKey) === null &&
      isSignedBy(publicKeysOf([voterKey]), { member: 1, statement, signature }),
    storeInitialVoters: (voterKeys, done) => {
      knownVoters = voterKeys;
      storage.put(
        INITIAL_VOTERS_STORAGE_KEY,
        new TextEncoder().encode(JSON.stringify(voterKeys)),
        done,
      );
    },
    signatures: (voterKeys) =>
      createEd25519Signatures({ privateKey, publicKeys: publicKeysOf(voterKeys) }),
  };
}

export function publicKeysOf(voterKeys: readonly VoterKey[]): readonly Uint8Array[] {
  return voterKeys.map(({ publicKey }) => new Uint8Array(Buffer.from(publicKey, 'hex')));
}

/**
 * Throws `ERR_DWCP_CONFIG` unless the data directory is new or was bootstrapped in this cluster.
 * `members` must be sorted by name.
 */
export function refuseKeyringOfOtherCluster(
  { initialVoters: voterKeys }: Keyring,
  group: string,
  members: readonly string[],
): void {
  if (voterKeys === null) return;
  const names = voterKeys.map(({ nodeId }) => nodeId);
  if (names.join() === members.join() && voterKeys.every((voterKey) => voterKey.group === group))
    return;
  throw new DwcpError(
    'ERR_DWCP_CONFIG',
    `this data directory belongs to cluster "${voterKeys[0]?.group}" of ${names.join(', ')}, not to "${group}" of ${members.join(', ')}`,
    {
      hint: `Configure the original name and members, or bootstrap a new cluster with empty data directories. ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
    },
  );
}
