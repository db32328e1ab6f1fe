/**
 * Runs a standalone Raft replica of the embedder's application, with real links and a durable log.
 */

import type { Application } from '../../protocols/consensus/application.ts';
import { initialVoterNumbers } from '../../protocols/ownership/hosts.ts';
import { founder } from '../../protocols/raft/fresh.ts';
import type { OpenedRaftLog } from '../../protocols/raft/log-storage.ts';
import { openRaftLog } from '../../storage/raft-log/open.ts';
import { systemRandom } from '../../system/random.ts';
import { sha256Hex } from '../../system/sha256.ts';
import { toPromise } from '../../util/promised.ts';
import {
  type StandaloneMember,
  type StandaloneReplicaOptions,
  startStandalone,
} from '../standalone.ts';
import type { ReplicaOptions } from './options.ts';
import { spawnReplica } from './replica.ts';

type PassThroughOptionName =
  | 'group'
  | 'timing'
  | 'limits'
  | 'proposals'
  | 'onStatus'
  | 'onApplied'
  | 'report';

export interface StartReplicaOptions
  extends StandaloneReplicaOptions,
    Pick<ReplicaOptions, PassThroughOptionName> {
  /**
   * The state machine to replicate. It must start empty and be changed only by this replica. To see
   * current data, inspect it after a `read` has completed.
   */
  readonly application: Application;
}

export type StartedReplica = StandaloneMember;

export function startReplica(options: StartReplicaOptions): Promise<StartedReplica> {
  const self = options.identity.nodeId;
  return startStandalone(options, async ({ host, disk, links, members }) => {
    const numbers = initialVoterNumbers(members);
    const logIdentity = { group: options.group, replica: numbers.get(self) ?? 0 };
    const log = await toPromise<OpenedRaftLog>((done) =>
      openRaftLog(disk, logIdentity, founder(numbers.values()), sha256Hex, done),
    );
    return spawnReplica(host, {
      ...options,
      self,
      members,
      log,
      digest: sha256Hex,
      random: systemRandom(),
      send: (peer, envelope) => links.send(peer, envelope),
    });
  });
}
