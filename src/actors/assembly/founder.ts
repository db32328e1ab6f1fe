/**
 * A host that is configured as the only voter bootstraps a cluster whenever its data directory is
 * empty. Once it has had peers, that would be a second cluster. So it keeps them in a file beside
 * its certificate, and from then on only joins, also with another `dataDir`.
 */

import { resolve } from 'node:path';
import { z } from 'zod';
import type { PeerAddress, StartNodeOptions } from '../../api.ts';
import { HOST_RECORDS } from '../../hypervisors/host-records.ts';
import { ifPresent, type RecordRead, readRecordFile } from '../../hypervisors/record-file.ts';
import { replaceFile } from '../../identity/files.ts';
import { outcomeOf } from '../../util/errors.ts';
import { votersOf } from '../consensus/voters.ts';
import type { SpawnedNode, SpawnNodeOptions } from './spawn.ts';

type Host = Pick<StartNodeOptions, 'dataDir' | 'identity'>;

/** Any one of them leads to the others. */
const STORED_PEERS_MAX = 16;

const schema = z.object({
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

export function storePeers(options: StartNodeOptions, { log, peers }: SpawnedNode): void {
  if (!bootstrapsAlone(options)) return;
  const stored = ifPresent(readPeers(options));
  const isOwn = stored?.hasPeers === true && stored.dataDir === resolve(options.dataDir);
  let storedJson = isOwn ? JSON.stringify(stored.peers) : null;
  const keep = (): void => {
    const { hosts } = log.machine;
    if (hosts.list().length < 2) return;
    const members = peers
      .list()
      .filter(({ id }) => hosts.has(id))
      .slice(0, STORED_PEERS_MAX);
    if (JSON.stringify(members) === storedJson) return;
    storedJson = JSON.stringify(members);
    const written = outcomeOf(() => write(options, true, members));
    if (written.ok) return;
    const risk =
      'if its data directory is lost, this host may bootstrap a second cluster: set "group: { join: true }"';
    options.logger?.warn({}, `${written.error.message}; ${risk}`);
  };
  log.hostListeners.push(keep);
  keep();
}

/** The operator asserts that the former cluster no longer exists. */
export function allowNewCluster(host: Host): void {
  write(host, false, []);
}

/** Null if the host has never had a peer. */
export async function formerPeersOf(
  host: Host & Pick<StartNodeOptions, 'id' | 'listen'>,
): Promise<readonly PeerAddress[] | null> {
  const read = readPeers(host);
  if (read.type === 'unreadable') return [];
  if (read.type === 'present') {
    const { dataDir, hasPeers, peers } = read.value;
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
  const voters = votersOf(options);
  return voters.length === 1 && voters[0] === options.id;
}

function readPeers(host: Host): RecordRead<z.infer<typeof schema>> {
  return readRecordFile(HOST_RECORDS, peersFileOf(host), (text) => schema.parse(JSON.parse(text)));
}

function write(host: Host, hasPeers: boolean, peers: readonly PeerAddress[]): void {
  replaceFile(
    peersFileOf(host),
    `${JSON.stringify({ dataDir: resolve(host.dataDir), hasPeers, peers })}\n`,
  );
}

function peersFileOf({ identity }: Host): string {
  return `${identity.certFile}.peers`;
}
