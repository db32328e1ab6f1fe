/** Gives a PBFT replica its real keys and logs, which are stored in the data directory. */
import type { KeyObject } from 'node:crypto';
import type { NodeIdentity } from '../../identity/authority.ts';
import type { Disk } from '../../ports/disk.ts';
import type { Storage } from '../../ports/storage.ts';
import { openPbftLogOfEra } from '../../storage/pbft-log/open.ts';
import { completeFromPromise } from '../../util/promised.ts';
import { openKeyring } from './keyring.ts';
import type { OpenedKeys, PbftDependencies } from './options.ts';

export interface PbftResources {
  readonly disk: Disk;
  readonly storage: Storage;
  readonly identity: NodeIdentity;
}

/** Makes a replica Byzantine for demonstrations. Like a real attacker, it has only its own key. */
export type MessageTampererFactory = (privateKey: KeyObject) => OpenedKeys['tamperMessage'];

/**
 * Returns the functions that open PBFT's keys and logs. Nothing is read or written until they are
 * called, so a Raft cluster generates no keys.
 */
export function createPbftDependencies(
  { disk, storage, identity }: PbftResources,
  tamper?: MessageTampererFactory,
): PbftDependencies {
  let keys: Promise<OpenedKeys> | null = null;
  const open = async (group: string): Promise<OpenedKeys> => {
    const { privateKey, ...opened } = await openKeyring(storage, identity, group);
    return { ...opened, tamperMessage: tamper?.(privateKey) ?? ((_, body) => [body]) };
  };
  return {
    openKeys: (group, done) => {
      const opening = keys ?? open(group);
      keys = opening;
      completeFromPromise(() => opening, done);
    },
    openLog: (era, done) => openPbftLogOfEra(disk, era, done),
    dateMs: Date.now,
  };
}
