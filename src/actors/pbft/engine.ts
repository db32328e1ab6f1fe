/**
 * Adapts PBFT to the consensus engine interface. It replicates the same VM ownership state as Raft,
 * but among hosts that do not trust each other.
 */

import { AuthorCheckingApplication } from '../../protocols/ownership/author-check.ts';
import type { OpenedPbftLog } from '../../protocols/pbft/log-storage.ts';
import { succeeded } from '../../util/errors.ts';
import {
  consensusGroupNameOf,
  type Engine,
  type EngineDependencies,
  type EraMembership,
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
const REQUEST_TO_ELECTION_TIMEOUT_RATIO = 8;
const PBFT_ACTOR_PATH = 'replica/pbft';

export const pbftEngine: Engine<{ readonly pbft: PbftDependencies }> = (
  dependencies,
  eraMembership,
  done,
) => {
  const { host, pbft, digest } = dependencies;
  const { era } = eraMembership.initialState.eraVoting;
  pbft.openKeys(consensusGroupNameOf(eraMembership.initialVoters, digest), (keys) => {
    if (!keys.ok) return done(keys);
    const { publicKey } = keys.value.keyring.ownVoterKey;
    const isMember =
      era.number === 1
        ? eraMembership.initialVoters.includes(host)
        : era.voterKeys.some(
            (voterKey) => voterKey.nodeId === host && voterKey.publicKey === publicKey,
          );
    if (!isMember) return done(succeeded(statusOnlyEngine(dependencies, eraMembership)));
    pbft.openLog(era.number, (log) => {
      done(
        log.ok
          ? succeeded(createPbftMemberEngine(dependencies, eraMembership, keys.value, log.value))
          : log,
      );
    });
  });
};

function createPbftMemberEngine(
  { host, digest, storage }: EngineDependencies,
  { initialVoters, initialState }: EraMembership,
  { tamperMessage, ...keys }: OpenedKeys,
  log: OpenedPbftLog,
): OpenedEngine {
  const { era } = initialState.eraVoting;
  return {
    replicaNumber: initialState.hosts.hostNumberOf(host),
    listsEarlierSameNameHost: () => false,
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
        ...applied.activeStateHooks(),
        ...keys,
        ...(era.number === 1 ? {} : { era }),
        group: consensusGroupNameOf(initialVoters, digest),
        self: host,
        members: initialState.hosts.voters(),
        application: new AuthorCheckingApplication(applied.machine),
        timing: { requestTimeoutUs: electionMs * 1000 * REQUEST_TO_ELECTION_TIMEOUT_RATIO },
        log,
        digest,
        report,
        onEvidence: (evidence) => storeEvidence(storage, evidence, () => onConviction(evidence)),
        onSuspicion,
        onHalt,
        send: (peer, message) => {
          for (const body of tamperMessage(peer, message))
            send(peer, { from: PBFT_ACTOR_PATH, to: PBFT_ACTOR_PATH, body });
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
  { initialVoters, initialState, namesakeReplicaNumber }: EraMembership,
): OpenedEngine {
  const status = pbftStatus({
    group: consensusGroupNameOf(initialVoters, digest),
    self: host,
    voters: initialState.hosts.voters(),
    status: null,
    missingVoters: [],
    waitingProposalCount: 0,
    isOwnKeyUnknown: true,
    haltReason: null,
  });
  return {
    replicaNumber: null,
    listsEarlierSameNameHost: ({ hosts }) =>
      namesakeReplicaNumber !== null || !hosts.wasDismissed(host),
    spawn: ({ log }) => {
      log.activeStateHooks().onStatus(status);
      return null;
    },
  };
}
