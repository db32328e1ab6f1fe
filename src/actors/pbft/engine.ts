/**
 * Adapts PBFT to the consensus engine interface. It replicates the same VM ownership state as Raft,
 * but among hosts that do not trust each other.
 */

import { AuthorCheck } from '../../protocols/consensus/author-check.ts';
import type { OpenedPbftLog } from '../../protocols/pbft/log-storage.ts';
import { succeeded } from '../../util/errors.ts';
import {
  type Engine,
  type EngineParts,
  type EraPlace,
  groupOf,
  type OpenedEngine,
} from '../consensus/engine.ts';
import { keepEvidence } from './evidence.ts';
import type { OpenedKeys, PbftParts } from './options.ts';
import { spawnPbftReplica } from './replica.ts';
import { pbftStatus } from './status.ts';

/**
 * PBFT's request timeout as a multiple of the configured election timeout. It is longer because it
 * must cover ordering and executing a request, not just a heartbeat.
 */
const REQUEST_PER_ELECTION = 8;
const PATH = 'replica/pbft';

export const pbftEngine: Engine<{ readonly pbft: PbftParts }> = (parts, place, done) => {
  const { host, pbft, digest } = parts;
  const { era } = place.first.charter;
  pbft.openKeys(groupOf(place.initialVoters, digest), (keys) => {
    if (!keys.ok) return done(keys);
    const { publicKey } = keys.value.keyring.own;
    const isInside =
      era.number === 1
        ? place.initialVoters.includes(host)
        : era.voterKeys.some(
            (voterKey) => voterKey.nodeId === host && voterKey.publicKey === publicKey,
          );
    if (!isInside) return done(succeeded(outside(parts, place)));
    pbft.openLog(era.number, (log) => {
      done(log.ok ? succeeded(inside(parts, place, keys.value, log.value)) : log);
    });
  });
};

function inside(
  { host, digest, storage }: EngineParts,
  { initialVoters, first }: EraPlace,
  { tampered, ...keys }: OpenedKeys,
  log: OpenedPbftLog,
): OpenedEngine {
  const { era } = first.charter;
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
        timing: { requestUs: electionMs * 1000 * REQUEST_PER_ELECTION },
        log,
        digest,
        report,
        onEvidence: (evidence) => keepEvidence(storage, evidence, () => onConviction(evidence)),
        onSuspicion,
        onHalt,
        send: (peer, said) => {
          for (const body of tampered(peer, said)) send(peer, { from: PATH, to: PATH, body });
        },
      }),
  };
}

/**
 * A stand-in engine that only reports a status. It is used when the cluster does not know this
 * host's voting key, because the host is new, lost its key, or was removed.
 */
function outside(
  { host, digest }: EngineParts,
  { initialVoters, first, namesake }: EraPlace,
): OpenedEngine {
  const status = pbftStatus({
    group: groupOf(initialVoters, digest),
    self: host,
    voters: first.hosts.voters(),
    status: null,
    missing: [],
    waiting: { count: 0, bytes: 0 },
    isOutside: true,
    haltedBy: null,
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
