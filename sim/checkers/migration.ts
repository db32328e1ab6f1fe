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
  const rule = (name: string, look: (watch: MigrationWatch) => string | null): Checker<Run<I>> =>
    checkers.invariant(name, ({ world }) => look(watchOf(world)));
  return [
    rule('one-runner', ({ oneRunner }) => oneRunner.look()?.message ?? null),
    rule('guest-writes', ({ guestWrites }) => guestWrites.look()?.message ?? null),
    rule('held-copies', ({ heldCopies }) => heldCopies.look()),
    rule('image-records', ({ imageRecords }) => imageRecords.look()),
    rule('devices-left', ({ agents }) => frozenTooEarly(agents.log)),
    rule(
      'needless-pause',
      ({ agents, needlessPause }) => needlessPause?.look(agents.world.nowUs) ?? null,
    ),
    rule('ledger', ({ agents }) => agents.ledger.finding),
    rule('landings', ({ agents }) => agents.landings.look()?.message ?? null),
    rule('nonces', ({ agents }) => agents.nonces.look()?.message ?? null),
    rule('mode-changes', ({ agents }) => agents.modeChanges.look()?.message ?? null),
    checkers.ownership(({ world }) => watchOf(world).agents.log.intervals),
  ];
}
