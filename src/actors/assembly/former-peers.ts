/**
 * A host that is configured as the only voter bootstraps a cluster whenever its data directory is
 * empty. Once it has had peers, that would be a second cluster. So it keeps them in a file beside
 * its certificate, and from then on only joins, also with another `dataDir`.
 */

import { resolve } from 'node:path';
import { z } from 'zod';
import type { PeerAddress, StartNodeOptions } from '../../api.ts';
import {
  type RecordRead,
  readRecordFile,
  valueIfPresent,
} from '../../hypervisors/host/record-file.ts';
import { REAL_RECORD_FILES } from '../../hypervisors/host/records.ts';
import { saveFile } from '../../identity/files.ts';
import { outcomeOf } from '../../util/errors.ts';
import { configuredInitialVoters } from '../consensus/voters.ts';
import type { SpawnedNode } from './spawn.ts';
import type { SpawnNodeOptions } from './spawn-options.ts';

type HostPaths = Pick<StartNodeOptions, 'dataDir' | 'identity'>;

/** Any one of them leads to the others. */
const STORED_PEERS_MAX = 16;

const peersFileSchema = z.object({
  dataDir: z.string(),
  hasPeers: z.boolean(),
  peers: z.array(z.object({ id: z.string(), host: z.string(), port: z.number() })),
});

/** The options that keep a host from founding a second cluster. A stored cluster overrides them. */
export async function optionsToJoinFormerPeers(
  options: StartNodeOptions,
): Promise<Pick<SpawnNodeOptions, 'group' | 'formerPeers'>> {
  const formerPeers = bootstrapsAlone(options) ? await formerPeersOf(options) : null;
  return formerPeers === null
    ? {}
    : { formerPeers, group: { ...options.group, voters: [], join: true } };
}

export function keepPeersFileUpdated(options: StartNodeOptions, { log, peers }: SpawnedNode): void {
  if (!bootstrapsAlone(options)) return;
  const stored = valueIfPresent(readPeersFile(options));
  const isForThisDataDir = stored?.hasPeers === true && stored.dataDir === resolve(options.dataDir);
  let storedJson = isForThisDataDir ? JSON.stringify(stored.peers) : null;
  const storeIfChanged = (): void => {
    const { hosts } = log.machine;
    if (hosts.list().length < 2) return;
    const members = peers
      .list()
      .filter(({ id }) => hosts.has(id))
      .slice(0, STORED_PEERS_MAX);
    if (JSON.stringify(members) === storedJson) return;
    storedJson = JSON.stringify(members);
    const writeOutcome = outcomeOf(() => writePeersFile(options, true, members));
    if (writeOutcome.ok) return;
    const secondClusterWarning =
      'if its data directory is lost, this host may bootstrap a second cluster: set "group: { join: true }"';
    options.logger?.warn({}, `${writeOutcome.error.message}; ${secondClusterWarning}`);
  };
  log.hostListeners.push(storeIfChanged);
  storeIfChanged();
}

/** The operator asserts that the former cluster no longer exists. */
export function allowNewCluster(host: HostPaths): void {
  writePeersFile(host, false, []);
}

/** Null if the host has never had a peer. */
export async function formerPeersOf(
  host: HostPaths & Pick<StartNodeOptions, 'id' | 'listen'>,
): Promise<readonly PeerAddress[] | null> {
  const peersFile = readPeersFile(host);
  if (peersFile.type === 'unreadable') return [];
  if (peersFile.type === 'present') {
    const { dataDir, hasPeers, peers } = peersFile.value;
    if (dataDir === resolve(host.dataDir)) return hasPeers ? peers : null;
    // A program's tests use one certificate for many clusters, on ports that the kernel picks.
    if (hasPeers && host.listen.port !== 0) return peers;
  }
  if (host.identity.renew !== true) return null;
  // Earlier releases wrote no such file, but the CA of `dwcp init` knows who has joined.
  const { authorityDirectoryOf, certifiedHosts } = await import('../../identity/online/grants.ts');
  return certifiedHosts(authorityDirectoryOf(host.identity)).some((id) => id !== host.id)
    ? []
    : null;
}

function bootstrapsAlone(options: StartNodeOptions): boolean {
  const voters = configuredInitialVoters(options);
  return voters.length === 1 && voters[0] === options.id;
}

function readPeersFile(host: HostPaths): RecordRead<z.infer<typeof peersFileSchema>> {
  return readRecordFile(REAL_RECORD_FILES, peersFilePathOf(host), (text) =>
    peersFileSchema.parse(JSON.parse(text)),
  );
}

function writePeersFile(host: HostPaths, hasPeers: boolean, peers: readonly PeerAddress[]): void {
  saveFile(
    peersFilePathOf(host),
    `${JSON.stringify({ dataDir: resolve(host.dataDir), hasPeers, peers })}\n`,
  );
}

function peersFilePathOf({ identity }: HostPaths): string {
  return `${identity.certFile}.peers`;
}
