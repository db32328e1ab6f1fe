/**
 * Adapts PBFT to the consensus engine interface. It replicates the same VM ownership state as Raft,
 * but among hosts that do not trust each other.
 */

import { AuthorCheck } from '../../protocols/consensus/author-check.ts';
import type { OpenedPbftLog } from '../../protocols/pbft/log-storage.ts';
import { succeeded } from '../../util/errors.ts';
import {
  type Engine,
  type EngineDependencies,
  type EraMembership,
  groupOf,
  type OpenedEngine,
} from '../consensus/engine.ts';
import { storeEvidence } from './evidence.ts';
import type { OpenedKeys, PbftDependencies } from './options.ts';
import { spawnPbftReplica } from './replica.ts';
import { pbftStatus } from './status.ts';

/**
 * PBFT's request timeout as a multiple of the configured election timeout. It is longer because it
 * must cover ordering and executing a request, not just a heartbeat.
 */
const REQUEST_TIMEOUT_FACTOR = 8;
const PATH = 'replica/pbft';

export const pbftEngine: Engine<{ readonly pbft: PbftDependencies }> = (
  dependencies,
  place,
  done,
) => {
  const { host, pbft, digest } = dependencies;
  const { era } = place.first.eraVoting;
  pbft.openKeys(groupOf(place.initialVoters, digest), (keys) => {
    if (!keys.ok) return done(keys);
    const { publicKey } = keys.value.keyring.own;
    const isMember =
      era.number === 1
        ? place.initialVoters.includes(host)
        : era.voterKeys.some(
            (voterKey) => voterKey.nodeId === host && voterKey.publicKey === publicKey,
          );
    if (!isMember) return done(succeeded(statusOnlyEngine(dependencies, place)));
    pbft.openLog(era.number, (log) => {
      done(log.ok ? succeeded(memberEngine(dependencies, place, keys.value, log.value)) : log);
    });
  });
};

function memberEngine(
  { host, digest, storage }: EngineDependencies,
  { initialVoters, first }: EraMembership,
  { tampered, ...keys }: OpenedKeys,
  log: OpenedPbftLog,
): OpenedEngine {
  const { era } = first.eraVoting;
  return {
    number: first.hosts.numberOf(host),
    isOfNamesake: () => false,
    spawn: ({
      actors,
      log: applied,
      electionMs,
      send,
      report,
      onConviction,
      onSuspicion,
      onHalt,
    }) =>
      spawnPbftReplica(actors, {
        ...applied.hooks(),
        ...keys,
        ...(era.number === 1 ? {} : { era }),
        group: groupOf(initialVoters, digest),
        self: host,
        members: first.hosts.voters(),
        application: new AuthorCheck(applied.machine),
        timing: { requestUs: electionMs * 1000 * REQUEST_TIMEOUT_FACTOR },
        log,
        digest,
        report,
        onEvidence: (evidence) => storeEvidence(storage, evidence, () => onConviction(evidence)),
        onSuspicion,
        onHalt,
        send: (peer, message) => {
          for (const body of tampered(peer, message)) send(peer, { from: PATH, to: PATH, body });
        },
      }),
  };
}

/**
 * A stand-in engine that only reports a status. It is used when the cluster does not know this
 * host's voting key, because the host is new, lost its key, or was removed.
 */
function statusOnlyEngine(
  { host, digest }: EngineDependencies,
  { initialVoters, first, namesake }: EraMembership,
): OpenedEngine {
  const status = pbftStatus({
    group: groupOf(initialVoters, digest),
    self: host,
    voters: first.hosts.voters(),
    status: null,
    missing: [],
    waiting: { count: 0, bytes: 0 },
    isOutside: true,
    haltReason: null,
  });
  return {
    number: null,
    isOfNamesake: ({ hosts }) => namesake !== null || !hosts.wasDismissed(host),
    spawn: ({ log }) => {
      log.hooks().onStatus(status);
      return null;
    },
  };
}
