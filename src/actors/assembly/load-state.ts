/** Loads what a node has stored: its VMs and migrations, its peers and its cluster's log. */

import { type Completion, succeeded } from '../../util/errors.ts';
import { mayHaveUnrecordedStops, upgradeDataDirectory } from '../compat/data-directory.ts';
import { configuredInitialVoters } from '../consensus/voters.ts';
import { type OpenedGroup, openGroup } from '../era/open.ts';
import { PeerAddressBook, readLearnedPeers } from '../membership/peer-address-book.ts';
import { VmEndReports } from '../node/custody/end-reports.ts';
import { type RecoveredNodeState, recover } from '../node/recovery.ts';
import { peerOptionsFor } from './link-options.ts';
import type { SpawnNodeDependencies, SpawnNodeOptions } from './spawn.ts';

export interface LoadedNodeState {
  readonly endReports: VmEndReports | null;
  readonly recovery: RecoveredNodeState;
  readonly group: OpenedGroup;
  readonly peers: PeerAddressBook;
}

export function loadNodeState(
  options: SpawnNodeOptions,
  dependencies: SpawnNodeDependencies,
  done: Completion<LoadedNodeState>,
): void {
  const { storage } = dependencies;
  const voters = configuredInitialVoters(options);
  const { id } = options;
  const { bootId } = dependencies.vms;
  const endReports = bootId === undefined ? null : new VmEndReports(id, bootId, storage);
  recoverLocalState(dependencies, endReports, options.dataDir, (recovered) => {
    if (!recovered.ok) return done(recovered);
    readLearnedPeers(storage, (storedPeers) => {
      if (!storedPeers.ok) return done(storedPeers);
      const peers = new PeerAddressBook({
        self: id,
        configured: options.peers,
        learnedPeers:
          storedPeers.value.length > 0 ? storedPeers.value : (options.formerPeers ?? []),
        meshHostsMax: options.meshHostsMax,
        storage,
        linkOptionsFor: (peer) => peerOptionsFor(options, peer),
      });
      const opened: Completion<OpenedGroup> = (group) => {
        if (!group.ok) return done(group);
        const { bootCount, cluster } = group.value.boot;
        if (mayHaveUnrecordedStops(bootCount, cluster.history))
          endReports?.markAllEndsUnexplained();
        done(succeeded({ recovery: recovered.value, group: group.value, peers, endReports }));
      };
      openGroup({ ...dependencies, host: id }, voters, options.group?.consensus ?? 'raft', opened);
    });
  });
}

function recoverLocalState(
  { storage, hypervisors }: SpawnNodeDependencies,
  endReports: VmEndReports | null,
  dataDir: string,
  done: Completion<RecoveredNodeState>,
): void {
  upgradeDataDirectory(storage, dataDir, (upgraded) => {
    if (!upgraded.ok) return done(upgraded);
    if (endReports === null) recover(storage, hypervisors, done);
    else endReports.read(() => recover(storage, hypervisors, done, endReports));
  });
}
