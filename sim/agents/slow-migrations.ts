/**
 * In the `migration` scenario, every third migration begins under a bandwidth limit. It then lasts
 * seconds, so that faults can hit its pre-copy rounds.
 */
import type { SimHost } from '../world/world.ts';
import type { SimAgents } from './agents.ts';

/** The limit, in bytes per second. */
export const SLOW = 60_000;
export const SLOW_EVERY = 3;
const SLOW_US = 1_000_000;
const INTERRUPTED_US = 700_000;

export class SlowMigrations {
  readonly #agents: SimAgents;
  readonly #hostOf: (vm: string) => SimHost | null;
  readonly #isHealed: () => boolean;
  /** The migrations whose limit the operator has tried to lift. */
  readonly #lifted = new Set<string>();

  constructor(agents: SimAgents, hostOf: (vm: string) => SimHost | null, isHealed: () => boolean) {
    this.#agents = agents;
    this.#hostOf = hostOf;
    this.#isHealed = isHealed;
  }

  liftLater(vm: string, id: number, extraUs: number): void {
    const { world } = this.#agents;
    const atUs = world.nowUs + extraUs + SLOW_US + (id % 7) * 500_000;
    world.schedule(atUs, 'lift', 'operator', null, () => this.#lift(vm, `m${id}`));
  }

  /** Lifts a limit that the status still shows, because the agent was down or has restarted. */
  liftAgain(vm: string): void {
    const host = this.#hostOf(vm);
    const view = host === null ? undefined : this.#agents.node(host)?.view;
    const migrationId = view?.guests.get(vm)?.migrationId ?? '';
    const isLimited = view?.migrations.get(migrationId)?.maxBandwidth === SLOW;
    if (isLimited && this.#lifted.has(migrationId)) this.#lift(vm, migrationId);
  }

  /** Interrupts pre-copy, which planned faults rarely hit. Does nothing after healing. */
  interruptLater(from: SimHost, to: SimHost, id: number, extraUs: number): void {
    const agents = this.#agents;
    const atUs = agents.world.nowUs + extraUs + INTERRUPTED_US;
    agents.world.schedule(atUs, 'interrupt', 'operator', null, () => {
      if (this.#isHealed()) return;
      const kind = (id / SLOW_EVERY) % 4;
      if (kind === 0) agents.tcp.reset(from, to, [from, to]);
      if (kind === 1 && from.up) agents.restart(from);
      if (kind === 2 && to.up) agents.restart(to);
    });
  }

  #lift(vm: string, migrationId: string): void {
    this.#lifted.add(migrationId);
    const host = this.#hostOf(vm);
    const node = host === null ? null : this.#agents.node(host);
    node?.actor.tell({
      type: 'setMigrationBandwidth',
      migrationId,
      bytesPerSec: 0,
      done: () => {},
    });
  }
}
