/** The operators of scenario `migration` who hold migrations, disturb them, and cut them over. */
import type { MigrateOptions } from '../../src/api.ts';
import type { Completion } from '../../src/util/errors.ts';
import type { HeldCopies } from '../checkers/held-copies.ts';
import type { LabelledStream } from '../world/decisions.ts';
import type { SimHost } from '../world/world.ts';
import type { SimAgents } from './agents.ts';

/** Counted too, but each alone is too rare to demand of a short campaign. */
const SURVIVAL_PROBES = {
  cut: 'a held migration went on after a cut',
  source: 'a held migration went on after its source restarted',
  destination: 'a held migration went on after its destination restarted',
} as const;

export const HOLD_PROBES: readonly string[] = [
  'a held migration was cut over',
  'a held migration cut over at its time',
  'a held migration survived a cut or a restart',
  'a cutover was refused, and the migration stayed held',
];

const POLL_INTERVAL_US = 700_000;
/** How likely a look is to ask for the cutover, of a current copy and of any other. */
const CUTOVER_PERCENT = { current: 20, other: 5 };
const DISTURBANCES = ['destination', 'cut', 'source'] as const;

export class Holds {
  readonly #agents: SimAgents;
  readonly #checker: HeldCopies;
  readonly #isHealed: () => boolean;
  readonly #random: LabelledStream;
  /** What each migration was last put through. */
  readonly #disturbed = new Map<string, keyof typeof SURVIVAL_PROBES>();
  #disturbances = 0;

  constructor(agents: SimAgents, checker: HeldCopies, isHealed: () => boolean) {
    this.#agents = agents;
    this.#checker = checker;
    this.#isHealed = isHealed;
    this.#random = agents.world.random('holds/operator');
    this.#schedulePoll();
  }

  /** The options that make every second migration a held one. */
  draw(migrationId: string, source: SimHost): Partial<MigrateOptions> {
    const draw = this.#random.below(6);
    if (draw < 3) return {};
    const inMs = this.#random.between(100, 3_000);
    const timed = draw === 3 ? { cutoverAt: source.clock.wallMs() + inMs } : {};
    this.#checker.asked(migrationId, source, timed.cutoverAt);
    return { hold: true, allowPostcopy: false, holdIntervalMs: 200, ...timed };
  }

  /** The scenario cancels so often that few holds would last, so most are spared. */
  isExemptFromCancel(migrationId: string): boolean {
    return this.#checker.isNamedIn(migrationId) && this.#random.below(10) > 0;
  }

  #schedulePoll(): void {
    const { world } = this.#agents;
    world.schedule(world.nowUs + POLL_INTERVAL_US, 'holds', 'operator', null, () => {
      for (const host of world.hosts) this.#poll(host);
      this.#schedulePoll();
    });
  }

  #poll(host: SimHost): void {
    const { world } = this.#agents;
    const statuses = [...(this.#agents.node(host)?.view.migrations.values() ?? [])];
    for (const { migrationId, side, to, hold, receipt } of statuses) {
      const disturbance = this.#disturbed.get(migrationId);
      world.sometimes('a held migration was cut over', (receipt?.cutoverMs ?? null) !== null);
      if (side !== 'source' || hold === null) continue;
      // A disturbance begins at one look, and a copy that is current at a later one has survived it.
      const isCurrent =
        hold.downtimeMs !== null &&
        this.#agents.node(world.hostNamed(to))?.view.isHolding(migrationId) === true;
      if (disturbance !== undefined && isCurrent) {
        world.sometimes('a held migration survived a cut or a restart');
        world.sometimes(SURVIVAL_PROBES[disturbance]);
      }
      const isOnTime = hold.isCuttingOver && hold.cutoverAt !== null && !this.#isHealed();
      world.sometimes('a held migration cut over at its time', isOnTime);
      if (this.#isHealed()) this.#end(host, migrationId, hold.problem !== null);
      else if (hold.cutoverAt !== null) continue;
      else if (this.#random.below(100) < CUTOVER_PERCENT[isCurrent ? 'current' : 'other'])
        this.#end(host, migrationId, false);
      else if (isCurrent) this.#disturb(migrationId, host, world.hostNamed(to));
    }
  }

  #disturb(migrationId: string, from: SimHost, to: SimHost): void {
    const agents = this.#agents;
    // A world without planned faults has a checker that expects healthy hosts.
    if (agents.world.plan.faults.length === 0) return;
    const kind = DISTURBANCES[this.#disturbances % DISTURBANCES.length] ?? 'cut';
    this.#disturbances += 1;
    this.#disturbed.set(migrationId, kind);
    if (kind === 'cut') agents.tcp.reset(from, to, [from, to]);
    else agents.restart(kind === 'source' ? from : to);
  }

  #end(host: SimHost, migrationId: string, givesUp: boolean): void {
    const node = this.#agents.node(host);
    if (givesUp) return void node?.actor.tell({ type: 'cancel', migrationId, done: () => {} });
    this.#checker.released(migrationId);
    const done: Completion<void> = (outcome) => {
      const isRefused = !outcome.ok && node?.view.isHeld(migrationId) === true;
      this.#agents.world.sometimes(
        'a cutover was refused, and the migration stayed held',
        isRefused,
      );
    };
    node?.actor.tell({ type: 'cutover', migrationId, done });
  }
}
