/**
 * Spawns this host's consensus actors: the one that submits its commands, the Raft or PBFT engine,
 * and those that switch to another engine or voter set.
 */

import type { Clock } from '../../ports/clock.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { type Completion, failed } from '../../util/errors.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import { auditorActor, DIGEST_ACTOR_PATH } from '../consensus/auditor.ts';
import { changeInProgressError } from '../consensus/change-errors.ts';
import { outdatedDirectoryError } from '../consensus/cluster-errors.ts';
import { OwnIntroductionStore } from '../consensus/cluster-records.ts';
import type { EngineWiring } from '../consensus/engine.ts';
import type { ReplicaCommand } from '../consensus/messages.ts';
import type { OwnerMessage } from '../consensus/owner.ts';
import { storeExcludedMarker } from '../consensus/owner-records.ts';
import { INTRODUCTION_ACTOR_PATH, PeerAdmission } from '../consensus/peer-admission.ts';
import { type SpawnOwnerOptions, spawnOwner } from '../consensus/spawn-owner.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { LinkAdmissionGuard } from '../link/options.ts';
import type { PeerEvent } from '../router.ts';
import {
  type EraChangeProposerMessage,
  type EraChangeProposerOptions,
  eraChangeProposerActor,
} from './change-proposer.ts';
import { KEY_EXCHANGE_ACTOR_PATH, keyExchangeActor } from './key-exchange.ts';
import type { EraDependencies, OpenedGroup } from './open.ts';
import { SignedRunAttestations } from './run-attestations.ts';
import { EngineSwitch } from './switch.ts';
import { ERA_ACTOR_PATH, eraTransitionActor } from './transition.ts';
import { VerifyingOwnership } from './verifying-ownership.ts';

export interface SpawnGroupOptions
  extends EraDependencies,
    OpenedGroup,
    Pick<SpawnOwnerOptions, 'addNote'>,
    Pick<EngineWiring, 'electionMs' | 'send' | 'report' | 'onHalt'>,
    Pick<EraChangeProposerOptions, 'trust' | 'quarantineAt'> {
  readonly dataDir: string;
  readonly clock: Clock;
}

export interface SpawnedGroup {
  readonly ownership: Ownership;
  readonly log: AppliedLog;
  readonly eraChangeProposer: ActorRef<EraChangeProposerMessage>;
  readonly guard: LinkAdmissionGuard;
  readonly replica: ActorRef<ReplicaCommand>;
  readonly owner: ActorRef<OwnerMessage>;
  /** Stores `machine` as the first state of the next era, and then has the agent restart. */
  readonly forceNextEra: (machine: OwnershipMachine, done: Completion<void>) => void;
  /** Message routes by path prefix. Each of these protocols retransmits lost messages itself. */
  readonly routes: Readonly<Record<string, ActorRef<PeerEvent>>>;
}

export function spawnGroup(actors: ActorHost, options: SpawnGroupOptions): SpawnedGroup {
  const { host, boot, era, electionMs, send, report, onHalt } = options;
  const { introduction, history, divergedAt } = boot.cluster;
  const introductionStore = new OwnIntroductionStore(options.storage, ({ code, message }) =>
    report({ code }, message),
  );
  let { isExcluded } = boot;
  const peerAdmission: PeerAdmission = new PeerAdmission({
    host,
    clock: options.clock,
    send,
    storedIntroduction: introduction,
    start: { directoryId: introduction.directoryId, bootCount: boot.bootCount, history },
    storeIntroduction: (message) => introductionStore.store(message),
    replicaIdentity: () => engineSwitch.replicaIdentity,
    isExcluded,
    onExcluded: (ownedVms) => {
      log.killVmsExcept(ownedVms);
      if (isExcluded) return;
      storeExcludedMarker(options.storage, ({ ok }) => {
        isExcluded = ok;
      });
    },
    onDirectoryOutdated: (startReport) => {
      const error = outdatedDirectoryError(host, options.dataDir, startReport);
      owner.actor.tell({ type: 'outdated', error });
    },
  });
  const engineSwitch: EngineSwitch = new EngineSwitch(era, {
    actors,
    nonce: boot.nonce,
    mayVote: () => peerAdmission.mayVote,
    electionMs,
    send,
    report,
    onHalt,
    onSuspicion: (suspect, reason) =>
      eraChangeProposer.tell({ type: 'suspected', host: suspect, reason }),
    onConviction: (conviction) =>
      eraChangeProposer.tell({ type: 'convicted', convictions: [conviction] }),
  });
  const owner = spawnOwner(actors, {
    ...options,
    gate: peerAdmission,
    voters: era.eraConfiguration.initialVoters,
    eraStart: era.eraStart,
    isJoined: boot.isJoined,
    isRejoining: boot.isRejoining,
    joinedAt: boot.joinedAt,
    listsEarlierSameNameHost: (machine) => engineSwitch.listsEarlierSameNameHost(machine),
    spawnReplica: (_, log) => engineSwitch.start(log),
  });
  const { log } = owner;
  log.setDivergedAt(divergedAt);
  peerAdmission.watch(log);
  const auditor = actors.spawn(auditorActor({ ...options, log }));
  const ownership = new VerifyingOwnership(
    host,
    owner.ownership,
    log,
    new SignedRunAttestations({ ...options, log }),
  );
  const eraTransition = actors.spawn(eraTransitionActor({ ...options, log, engineSwitch }));
  const keyExchange = actors.spawn(keyExchangeActor({ ...options, log }));
  const eraChangeProposer = actors.spawn(
    eraChangeProposerActor({
      ...options,
      log,
      ownership,
      keyExchange,
      linkedPeers: engineSwitch.linkedPeers,
    }),
  );
  return {
    ownership,
    log,
    eraChangeProposer,
    guard: peerAdmission,
    replica: engineSwitch,
    owner: owner.actor,
    forceNextEra: (machine, done) => {
      const tellResult = eraTransition.tell({ type: 'force', machine, done });
      if (tellResult !== 'accepted') done(failed(changeInProgressError('a change of era')));
    },
    routes: {
      replica: engineSwitch,
      [ERA_ACTOR_PATH]: eraTransition,
      [KEY_EXCHANGE_ACTOR_PATH]: keyExchange,
      [INTRODUCTION_ACTOR_PATH]: peerAdmission,
      [DIGEST_ACTOR_PATH]: auditor,
    },
  };
}
