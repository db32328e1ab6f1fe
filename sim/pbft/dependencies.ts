/**
 * The PBFT dependencies of a simulated agent: the production log on a simulated disk, and fake keys
 * that sign instantly.
 */
import type { Keyring, OpenedKeys, PbftDependencies } from '../../src/actors/pbft/options.ts';
import type { VoterKey } from '../../src/ports/ownership/types.ts';
import type { Storage } from '../../src/ports/storage.ts';
import type { Signer } from '../../src/protocols/consensus/hand-over.ts';
import { openPbftLogOfEra } from '../../src/storage/pbft-log/open.ts';
import { type Completion, type Outcome, succeeded } from '../../src/util/errors.ts';
import type { SimHost } from '../world/world.ts';
import { isSimulatedSignature, simulatedSignature } from './signing.ts';

const KEY = 'voter/keys';

interface StoredKeys {
  readonly own: VoterKey;
  initialVoters: readonly VoterKey[] | null;
}

/** `onError` is called when opening or writing the log fails. */
export function simPbftDependencies(
  host: SimHost,
  storage: Storage,
  onError: () => void,
): PbftDependencies {
  const reportingErrors =
    <T>(done: Completion<T>): Completion<T> =>
    (outcome) => {
      if (!outcome.ok) onError();
      done(outcome);
    };
  let keys: Outcome<OpenedKeys> | null = null;
  const waiting: Completion<OpenedKeys>[] = [];
  return {
    openKeys: (group, done) => {
      if (keys !== null) return done(keys);
      if (waiting.push(done) > 1) return;
      openKeys(host, storage, group, (opened) => {
        keys = opened;
        for (const each of waiting) each(opened);
      });
    },
    openLog: (era, done) =>
      openPbftLogOfEra(
        host.disk,
        era,
        reportingErrors((opened) => {
          if (!opened.ok) return done(opened);
          const { log, records } = opened.value;
          done(
            succeeded({
              records,
              log: {
                write: (some, replaces, written) =>
                  log.write(some, replaces, reportingErrors(written)),
              },
            }),
          );
        }),
      ),
    dateMs: () => Math.ceil(host.world.nowUs / 1000),
  };
}

/** A simulated public key is just its secret number, as a string. */
export function simulatedVoterKey(nodeId: string, secret: number, group: string = ''): VoterKey {
  return { group, nodeId, publicKey: `${secret}`, certificatePem: nodeId, signature: '' };
}

export function simulatedSigner(own: VoterKey): Signer {
  return {
    sign: (statement) => ({
      voterKey: own,
      signature: simulatedSignature(Number(own.publicKey), statement),
    }),
    isValidSignature: (statement, { voterKey, signature }) =>
      voterKey.certificatePem === voterKey.nodeId &&
      isSimulatedSignature({ member: Number(voterKey.publicKey), statement, signature }),
  };
}

function openKeys(
  host: SimHost,
  storage: Storage,
  group: string,
  done: Completion<OpenedKeys>,
): void {
  storage.list(KEY, (listed) => {
    if (!listed.ok) return done(listed);
    const [record] = listed.value;
    const storedKeys: StoredKeys =
      record === undefined
        ? {
            own: simulatedVoterKey(host.name, host.incarnation * 1000 + host.index, group),
            initialVoters: null,
          }
        : JSON.parse(new TextDecoder().decode(record.value));
    const keep = (then: Completion<void>): void =>
      storage.put(KEY, new TextEncoder().encode(JSON.stringify(storedKeys)), then);
    const keys: OpenedKeys = {
      keyring: keyringOf(storedKeys, keep),
      bootCount: host.incarnation + 1,
      tamperMessage: (_, body) => [body],
    };
    keep((outcome) => done(outcome.ok ? succeeded(keys) : outcome));
  });
}

function keyringOf(storedKeys: StoredKeys, keep: (done: Completion<void>) => void): Keyring {
  const signer = simulatedSigner(storedKeys.own);
  return {
    ...signer,
    ownVoterKey: storedKeys.own,
    get initialVoters() {
      return storedKeys.initialVoters;
    },
    problemOf: () => null,
    storeInitialVoters: (voterKeys, done) => {
      storedKeys.initialVoters = voterKeys;
      keep(done);
    },
    signatures: (voterKeys) => ({
      sign: (statement, done) => done(succeeded(signer.sign(statement).signature)),
      verify: (checks, done) => {
        const valid = checks.map(({ member, statement, signature }) => {
          const voterKey = voterKeys[member - 1];
          return (
            voterKey !== undefined && signer.isValidSignature(statement, { voterKey, signature })
          );
        });
        done(succeeded(valid));
      },
    }),
  };
}
