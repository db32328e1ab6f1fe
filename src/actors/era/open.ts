/**
 * Loads this host's stored cluster state at startup: its boot count, its current era (the period
 * with one consensus engine and one log), and that era's log.
 */

import type { EngineName } from '../../ports/ownership/types.ts';
import type { EraConfiguration } from '../../protocols/consensus/hand-over.ts';
import { initialVoterNumbers } from '../../protocols/ownership/hosts.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import { call, type Steps } from '../../util/steps.ts';
import { createInitialMachine, type EraStart } from '../consensus/applied-log.ts';
import type { Engine, OpenedEngine } from '../consensus/engine.ts';
import {
  type AgentBoot,
  recordAgentBoot,
  type StoredMembership,
  type StoredReplicaIdentity,
} from '../consensus/owner-records.ts';
import { pbftEngine } from '../pbft/engine.ts';
import type { PbftDependencies } from '../pbft/options.ts';
import { tooFewVotersError } from '../pbft/status.ts';
import { type RaftDependencies, raftEngine } from '../raft/engine.ts';
import { type EraRecord, readEra } from './record.ts';

/** The dependencies of both consensus engines, because the cluster can switch between them. */
export interface EraDependencies extends RaftDependencies {
  readonly pbft: PbftDependencies;
}

const ENGINES: Readonly<Record<EngineName, Engine<EraDependencies>>> = {
  raft: raftEngine,
  pbft: pbftEngine,
};

export interface OpenedEra {
  readonly record: EraRecord;
  readonly eraConfiguration: EraConfiguration;
  readonly eraStart: EraStart;
  readonly engine: OpenedEngine;
}

export interface OpenedGroup {
  readonly boot: AgentBoot & StoredMembership;
  readonly era: OpenedEra;
}

/**
 * Opens this host's stored cluster state. `voters` and `engine` come from the configuration, and
 * are ignored once the cluster has changed eras. A host that is not among `voters` joins the
 * cluster instead of bootstrapping it.
 */
export function* openGroup(
  dependencies: EraDependencies,
  voters: readonly string[],
  engine: EngineName,
): Steps<OpenedGroup> {
  const record = yield* call<EraRecord>((done) => readEra(dependencies.storage, done));
  const handOver = record.chain.at(-1)?.handOver;
  const refusal = handOver === undefined && engine === 'pbft' ? tooFewVotersError(voters) : null;
  if (refusal !== null) throw refusal;
  const isInitialVoter = handOver === undefined && voters.includes(dependencies.host);
  const boot = yield* recordAgentBoot({ ...dependencies, voters: isInitialVoter ? voters : null });
  const { initialVoters, replicaIdentity } = boot;
  const eraConfiguration = handOver ?? {
    era: 1,
    engine,
    initialVoters: initialVoters ?? [],
    voters: initialVoters ?? voters,
  };
  // A host that joined under the name of a removed initial voter must not take over that
  // voter's replica number.
  const mayReuseVoterName = eraConfiguration.era === 1 && !boot.isInitialVoter;
  const namesakeReplicaNumber = mayReuseVoterName
    ? initialVoterNumbers(eraConfiguration.initialVoters).get(dependencies.host)
    : undefined;
  const eraRecord = { ...record, namesake: namesakeReplicaNumber ?? record.namesake };
  const identity = (replicaIdentity?.era ?? 1) === eraConfiguration.era ? replicaIdentity : null;
  const era = yield* call<OpenedEra>((done) =>
    openEra(dependencies, eraRecord, eraConfiguration, identity, done),
  );
  return { boot, era };
}

export function openEra(
  dependencies: EraDependencies,
  record: EraRecord,
  eraConfiguration: EraConfiguration,
  replicaIdentity: StoredReplicaIdentity | null,
  done: Completion<OpenedEra>,
): void {
  const { initialVoters, engine } = eraConfiguration;
  const eraStart =
    eraConfiguration.era === 1
      ? { initialVoters, engine }
      : { initialVoters, stateAfterLastEntry: record.state };
  const membership = {
    initialVoters,
    initialState: createInitialMachine(eraStart),
    namesakeReplicaNumber: record.namesake,
    replicaIdentity,
  };
  ENGINES[engine](dependencies, membership, (opened) => {
    done(
      opened.ok ? succeeded({ record, eraConfiguration, eraStart, engine: opened.value }) : opened,
    );
  });
}
