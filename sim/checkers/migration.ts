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
  const check = ({ world }: Run<I>): null => {
    checkInvariants(watchOf(world), world);
    return null;
  };
  return [
    { name: 'invariants', onEvent: check, audit: check },
    checkers.ownership(({ world }) => watchOf(world).agents.log.intervals),
  ];
}

/** This runs after every event, where a checker for each rule would cost more than the rules do. */
function checkInvariants(watch: MigrationWatch, world: World): void {
  const { agents } = watch;
  report(world, 'one-runner', watch.oneRunner.check()?.message);
  report(world, 'guest-writes', watch.guestWrites.check()?.message);
  report(world, 'held-copies', watch.heldCopies.check());
  report(world, 'image-records', watch.imageRecords.check());
  report(world, 'devices-left', frozenTooEarly(agents.log));
  report(world, 'needless-pause', watch.needlessPause?.check(world.nowUs));
  report(world, 'ledger', agents.ledger.finding);
  report(world, 'landings', agents.pageWrites.check()?.message);
  report(world, 'nonces', agents.nonces.check()?.message);
  report(world, 'mode-changes', agents.modeChanges.check()?.message);
}

function report(world: World, rule: string, message: string | null = null): void {
  if (message !== null) world.violate(rule, message);
}
