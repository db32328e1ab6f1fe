/**
 * A sequential model of the ownership table, written independently of the product's code. Client
 * histories are checked against it, one VM at a time.
 */
import type { OwnershipCommand } from '../../src/ports/ownership/types.ts';
import type { Model } from './models.ts';

export type OwnershipInput =
  | { readonly op: 'read'; readonly vm: string }
  | { readonly op: 'command'; readonly vm: string; readonly command: VmCommand };

export type VmCommand = Extract<
  OwnershipCommand,
  { readonly type: 'register' | 'prepare' | 'commit' | 'abort' | 'claim' }
>;

/** The answer to a client. `refused` is null for accepted commands and for reads. */
export interface OwnershipOutput {
  readonly refused: string | null;
  readonly owner: string | null;
  readonly epoch: number | null;
  readonly migrationId: string | null;
}

interface State {
  readonly owner: string;
  readonly epoch: number;
  readonly migrating: { readonly id: string; readonly to: string } | null;
  /** The cause of this epoch: a migration's id or an operator's name. */
  readonly migratedBy: string | null;
  readonly claimedBy: string | null;
  /** The last sixteen migrations aborted in this epoch. */
  readonly dead: readonly string[];
}

type Step = { readonly next: State | null; readonly refused: string | null };

export const ownershipModel: Model<State | null, OwnershipInput, OwnershipOutput> = {
  initial: () => null,
  step: (state, input, output) => {
    const { next, refused } = input.op === 'read' ? kept(state) : command(state, input.command);
    if (output === undefined || isSame(output, answerOf(next, refused))) return { state: next };
    return null;
  },
  key: (state) => JSON.stringify(state),
  partition: (input) => input.vm,
  observes: (input, output) =>
    input.op === 'read' || (output !== undefined && output.refused !== null),
};

function command(state: State | null, asked: VmCommand): Step {
  if (asked.type === 'register') {
    if (state !== null) return state.owner === asked.host ? kept(state) : no(state, 'otherOwner');
    return { next: fresh(asked.host, 1), refused: null };
  }
  if (state === null) return no(state, 'unknownVm');
  switch (asked.type) {
    case 'prepare':
      return prepare(state, asked);
    case 'commit':
      return commit(state, asked);
    case 'abort':
      return abort(state, asked);
    case 'claim':
      return claim(state, asked);
  }
}

type CommandOfType<T> = Extract<VmCommand, { readonly type: T }>;

function prepare(
  state: State,
  { migrationId: id, from, to, epoch }: CommandOfType<'prepare'>,
): Step {
  if (state.dead.includes(id) || state.migratedBy === id) return no(state, 'migrationDecided');
  if (state.owner !== from) return no(state, 'otherOwner');
  if (state.epoch !== epoch) return no(state, 'otherEpoch');
  if (from === to) return no(state, 'sameHost');
  if (state.migrating === null) return { next: { ...state, migrating: { id, to } }, refused: null };
  const isRepeated = state.migrating.id === id && state.migrating.to === to;
  return isRepeated ? kept(state) : no(state, 'migrationPrepared');
}

function commit(state: State, { migrationId: id, host, epoch }: CommandOfType<'commit'>): Step {
  if (state.migratedBy === id && state.epoch === epoch + 1) {
    return state.owner === host ? kept(state) : no(state, 'notDestination');
  }
  if (state.epoch !== epoch) return no(state, 'otherEpoch');
  if (state.dead.includes(id)) return no(state, 'migrationDecided');
  if (state.migrating?.id !== id) return no(state, 'otherMigration');
  if (state.migrating.to !== host) return no(state, 'notDestination');
  return { next: { ...fresh(host, epoch + 1), migratedBy: id }, refused: null };
}

function abort(state: State, { migrationId: id, host, epoch }: CommandOfType<'abort'>): Step {
  if (state.migratedBy === id) return no(state, 'migrationDecided');
  if (state.epoch !== epoch) return no(state, 'otherEpoch');
  if (state.dead.includes(id)) return kept(state);
  const { migrating, owner } = state;
  const matchesOwnerOrMigration = migrating === null ? host === owner : migrating.id === id;
  if (!matchesOwnerOrMigration) return no(state, 'otherMigration');
  if (migrating !== null && host !== owner && host !== migrating.to)
    return no(state, 'notDestination');
  return {
    next: { ...state, migrating: null, dead: [...state.dead, id].slice(-16) },
    refused: null,
  };
}

function claim(state: State, { host, epoch, operator }: CommandOfType<'claim'>): Step {
  const isRepeated =
    state.claimedBy === operator && state.epoch === epoch + 1 && state.owner === host;
  if (isRepeated) return kept(state);
  if (state.epoch !== epoch) return no(state, 'otherEpoch');
  if (state.owner === host) return no(state, 'sameHost');
  return { next: { ...fresh(host, epoch + 1), claimedBy: operator }, refused: null };
}

function fresh(owner: string, epoch: number): State {
  return { owner, epoch, migrating: null, migratedBy: null, claimedBy: null, dead: [] };
}

function kept(state: State | null): Step {
  return { next: state, refused: null };
}

function no(state: State | null, refused: string): Step {
  return { next: state, refused };
}

function answerOf(state: State | null, refused: string | null): OwnershipOutput {
  return {
    refused,
    owner: state?.owner ?? null,
    epoch: state?.epoch ?? null,
    migrationId: state?.migrating?.id ?? null,
  };
}

function isSame(a: OwnershipOutput, b: OwnershipOutput): boolean {
  return (
    a.refused === b.refused &&
    a.owner === b.owner &&
    a.epoch === b.epoch &&
    a.migrationId === b.migrationId
  );
}
