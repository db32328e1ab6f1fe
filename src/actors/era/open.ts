/**
 * Loads this host's stored cluster state at startup: its boot count, its current era (the period
 * with one consensus engine and one log), and that era's log.
 */

import type { EngineName } from '../../ports/ownership/types.ts';
import type { Regime } from '../../protocols/consensus/hand-over.ts';
import { initialVoterNumbers } from '../../protocols/ownership/hosts.ts';
import { type Completion, failed, succeeded } from '../../util/errors.ts';
import { type Beginning, firstState } from '../consensus/applied-log.ts';
import type { Engine, OpenedEngine } from '../consensus/engine.ts';
import {
  beginBoot,
  type OwnerBoot,
  type OwnerPlace,
  type OwnerSeat,
} from '../consensus/owner-records.ts';
import { pbftEngine } from '../pbft/engine.ts';
import type { PbftParts } from '../pbft/options.ts';
import { tooFewVoters } from '../pbft/status.ts';
import { type RaftParts, raftEngine } from '../raft/engine.ts';
import { type EraRecord, readEra } from './record.ts';

/** The dependencies of both consensus engines, because the cluster can switch between them. */
export interface EraParts extends RaftParts {
  readonly pbft: PbftParts;
}

const ENGINES: Readonly<Record<EngineName, Engine<EraParts>>> = {
  raft: raftEngine,
  pbft: pbftEngine,
};

export interface OpenedEra {
  readonly record: EraRecord;
  readonly regime: Regime;
  readonly beginning: Beginning;
  readonly engine: OpenedEngine;
}

export interface OpenedGroup {
  readonly boot: OwnerBoot & OwnerPlace;
  readonly era: OpenedEra;
}

/**
 * Opens this host's stored cluster state. `voters` and `engine` come from the configuration, and
 * are ignored once the cluster has changed eras. A host that is not among `voters` joins the
 * cluster instead of bootstrapping it.
 */
export function openGroup(
  parts: EraParts,
  voters: readonly string[],
  engine: EngineName,
  done: Completion<OpenedGroup>,
): void {
  readEra(parts.storage, (record) => {
    if (!record.ok) return done(record);
    const handOver = record.value.chain.at(-1)?.handOver;
    const refusal = handOver === undefined && engine === 'pbft' ? tooFewVoters(voters) : null;
    if (refusal !== null) return done(failed(refusal));
    const isInitialVoter = handOver === undefined && voters.includes(parts.host);
    beginBoot({ ...parts, voters: isInitialVoter ? voters : null }, (boot) => {
      if (!boot.ok) return done(boot);
      const { initialVoters, seat } = boot.value;
      const regime = handOver ?? {
        era: 1,
        engine,
        initialVoters: initialVoters ?? [],
        voters: initialVoters ?? voters,
      };
      // A host that joined under the name of a removed initial voter must not take over that
      // voter's replica number.
      const isNamesake = regime.era === 1 && !boot.value.isInitialVoter;
      const namesake = isNamesake
        ? initialVoterNumbers(regime.initialVoters).get(parts.host)
        : undefined;
      const own = { ...record.value, namesake: namesake ?? record.value.namesake };
      openEra(parts, own, regime, (seat?.era ?? 1) === regime.era ? seat : null, (era) => {
        done(era.ok ? succeeded({ boot: boot.value, era: era.value }) : era);
      });
    });
  });
}

export function openEra(
  parts: EraParts,
  record: EraRecord,
  regime: Regime,
  seat: OwnerSeat | null,
  done: Completion<OpenedEra>,
): void {
  const { initialVoters, engine } = regime;
  const beginning =
    regime.era === 1 ? { initialVoters, engine } : { initialVoters, lastState: record.state };
  const place = { initialVoters, first: firstState(beginning), namesake: record.namesake, seat };
  ENGINES[engine](parts, place, (opened) => {
    done(opened.ok ? succeeded({ record, regime, beginning, engine: opened.value }) : opened);
  });
}
