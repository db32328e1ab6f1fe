/** Runs a standalone PBFT replica, without the rest of the agent. */
import type { OpenedPbftLog } from '../../protocols/pbft/log-storage.ts';
import { DiskStorage } from '../../storage/records.ts';
import { sha256Hex } from '../../system/sha256.ts';
import { toPromise } from '../../util/promised.ts';
import {
  type StandaloneMember,
  type StandaloneReplicaOptions,
  startStandalone,
} from '../standalone.ts';
import { storeEvidence } from './evidence.ts';
import { refuseKeyringOfOtherCluster } from './keyring.ts';
import { createPbftDependencies, type MessageTampererFactory } from './open.ts';
import type { OpenedKeys, PbftReplicaOptions } from './options.ts';
import { spawnPbftReplica } from './replica.ts';
import { tooFewVotersError } from './status.ts';

type PassThroughOptionName =
  | 'group'
  | 'application'
  | 'timing'
  | 'limits'
  | 'onStatus'
  | 'onApplied'
  | 'report';

export interface StartPbftOptions
  extends StandaloneReplicaOptions,
    Pick<PbftReplicaOptions, PassThroughOptionName | 'onEvidence'> {
  /** A hook that makes the replica Byzantine, for demonstrations. */
  readonly tamper?: MessageTampererFactory;
}

export function startPbft(options: StartPbftOptions): Promise<StandaloneMember> {
  const { identity, group, tamper } = options;
  return startStandalone(options, async ({ host, disk, links, members }) => {
    const refusal = tooFewVotersError(members);
    if (refusal !== null) throw refusal;
    const storage = new DiskStorage(disk);
    const { openKeys, openLog } = createPbftDependencies({ disk, storage, identity }, tamper);
    const log = await toPromise<OpenedPbftLog>((done) => openLog(1, done));
    const { tamperMessage, ...keys } = await toPromise<OpenedKeys>((done) => openKeys(group, done));
    refuseKeyringOfOtherCluster(keys.keyring, group, [...members].sort());
    return spawnPbftReplica(host, {
      ...options,
      ...keys,
      log,
      self: identity.nodeId,
      members,
      digest: sha256Hex,
      onEvidence: (evidence) => {
        storeEvidence(storage, evidence, () => {});
        options.onEvidence?.(evidence);
      },
      send: (peer, message) => {
        for (const body of tamperMessage(peer, message)) {
          links.send(peer, { from: 'replica', to: 'replica', body });
        }
      },
    });
  });
}
