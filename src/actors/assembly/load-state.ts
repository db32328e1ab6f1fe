/** Loads what a node has stored: its VMs and migrations, its peers and its cluster's log. */

import type { HostJournal } from '../../protocols/events/journal.ts';
import { hasHostRestarted } from '../../protocols/events/presence.ts';
import { succeeded } from '../../util/errors.ts';
import { call, type Steps } from '../../util/steps.ts';
import { mayHaveUnrecordedStops, upgradeDataDirectory } from '../compat/data-directory.ts';
import { configuredInitialVoters } from '../consensus/voters.ts';
import { type OpenedGroup, openGroup } from '../era/open.ts';
import { readJournal } from '../events/journal-store.ts';
import {
  PeerAddressBook,
  readStoredPeers,
  type StoredPeers,
} from '../membership/peer-address-book.ts';
import { VmEndReports } from '../node/custody/end-reports.ts';
import { type RecoveredNodeState, recover } from '../node/recovery.ts';
import { peerOptionsFor } from './link-options.ts';
import type { SpawnNodeDependencies, SpawnNodeOptions } from './spawn-options.ts';

export interface LoadedNodeState {
  readonly endReports: VmEndReports | null;
  readonly journal: HostJournal | null;
  readonly recovery: RecoveredNodeState;
  readonly group: OpenedGroup;
  readonly peers: PeerAddressBook;
}

export function* loadNodeState(
  options: SpawnNodeOptions,
  dependencies: SpawnNodeDependencies,
): Steps<LoadedNodeState> {
  const { storage, hypervisors } = dependencies;
  const voters = configuredInitialVoters(options);
  const { id } = options;
  const { bootId } = dependencies.vms;
  yield* call((done) => upgradeDataDirectory(storage, options.dataDir, done));
  const journal = yield* readJournal(storage);
  const hasHostStayedUp = journal !== null && !hasHostRestarted(journal, bootId ?? '');
  const endReports =
    bootId === undefined ? null : new VmEndReports(id, bootId, storage, hasHostStayedUp);
  if (endReports !== null) yield* call((done) => endReports.read(() => done(succeeded(null))));
  const recovery = yield* call<RecoveredNodeState>((done) =>
    recover(storage, hypervisors, done, endReports ?? undefined),
  );
  const { learnedPeers, moves } = yield* call<StoredPeers>((done) =>
    readStoredPeers(storage, done),
  );
  const peers = new PeerAddressBook({
    self: id,
    configured: options.peers,
    learnedPeers: learnedPeers.length > 0 ? learnedPeers : (options.formerPeers ?? []),
    moves,
    meshHostsMax: options.meshHostsMax,
    storage,
    linkOptionsFor: (peer) => peerOptionsFor(options, peer),
  });
  const engine = options.group?.consensus ?? 'raft';
  const group = yield* openGroup({ ...dependencies, host: id }, voters, engine);
  const { bootCount, cluster } = group.boot;
  if (mayHaveUnrecordedStops(bootCount, cluster.history)) endReports?.markAllEndsUnexplained();
  return { recovery, group, peers, endReports, journal };
}
