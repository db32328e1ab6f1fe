/** The safety checkers of every world in which whole agents migrate VMs. */
import type { SimAgents } from '../agents/agents.ts';
import type { TrueImageRecords } from '../hypervisor/disk/true-records.ts';
import type { Run } from '../world/scenario.ts';
import type { Checker } from '../world/violation.ts';
import type { World } from '../world/world.ts';
import { checkers } from './checkers.ts';
import type { GuestWrites } from './guest-writes.ts';
import type { HeldCopies } from './held-copies.ts';
import type { OneRunner } from './one-runner.ts';
import { frozenTooEarly } from './qemu/devices-left.ts';
import type { NeedlessPause } from './qemu/needless-pause.ts';

/** The checkers' state for one world. */
export interface MigrationWatch {
  readonly agents: SimAgents;
  readonly oneRunner: OneRunner;
  readonly guestWrites: GuestWrites;
  readonly heldCopies: HeldCopies;
  readonly imageRecords: TrueImageRecords;
  /** Null in a world whose faults justify a long pause. */
  readonly needlessPause: NeedlessPause | null;
}

export function migrationCheckers<I>(watchOf: (world: World) => MigrationWatch): Checker<Run<I>>[] {
  const rule = (name: string, check: (watch: MigrationWatch) => string | null): Checker<Run<I>> =>
    checkers.invariant(name, ({ world }) => check(watchOf(world)));
  return [
    rule('one-runner', ({ oneRunner }) => oneRunner.check()?.message ?? null),
    rule('guest-writes', ({ guestWrites }) => guestWrites.check()?.message ?? null),
    rule('held-copies', ({ heldCopies }) => heldCopies.check()),
    rule('image-records', ({ imageRecords }) => imageRecords.check()),
    rule('devices-left', ({ agents }) => frozenTooEarly(agents.log)),
    rule(
      'needless-pause',
      ({ agents, needlessPause }) => needlessPause?.check(agents.world.nowUs) ?? null,
    ),
    rule('ledger', ({ agents }) => agents.ledger.finding),
    rule('landings', ({ agents }) => agents.pageWrites.check()?.message ?? null),
    rule('nonces', ({ agents }) => agents.nonces.check()?.message ?? null),
    rule('mode-changes', ({ agents }) => agents.modeChanges.check()?.message ?? null),
    checkers.ownership(({ world }) => watchOf(world).agents.log.intervals),
  ];
}
