/**
 * Notes what the embedder's code asks of its nodes, because the checkers must tell a requested stop
 * or switchover from a wrong one. It changes no request and no answer.
 */

import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import { migrationIdOfAttempt } from '../../src/actors/ids.ts';
import type { SimAgents } from '../agents/agents.ts';
import { checkReceipt } from '../agents/receipts.ts';
import type { HeldCopies } from '../checkers/held-copies.ts';
import type { SimHost } from '../world/host.ts';

export class Requests {
  /** The VMs that were asked to stop, and so need not run any more. */
  readonly stopped: Set<string> = new Set();
  /** The hosts that were asked to leave the cluster. */
  readonly removed: Set<string> = new Set();
  /** The ids of all migrations so far, including those of plans. */
  readonly migrations: Set<string> = new Set();
  readonly #agents: SimAgents;
  readonly #heldCopies: HeldCopies;

  constructor(agents: SimAgents, heldCopies: HeldCopies) {
    this.#agents = agents;
    this.#heldCopies = heldCopies;
  }

  watch(host: SimHost, { commands, ownership, view }: SpawnedNode): void {
    view.events$.subscribe((event) => {
      if (event.type === 'migration')
        this.migrations.add(migrationIdOfAttempt(event.status.migrationId));
    });
    ownership.onChange((_, now) => this.#heldCopies.applied(now));
    const migrate = commands.migrate.bind(commands);
    commands.migrate = (vm, options, done, ids) => {
      const judged: typeof done = (outcome) => {
        checkReceipt(host.world, outcome);
        done(outcome);
      };
      const id = migrate(vm, options, judged, ids);
      if (options.hold === true) this.#heldCopies.asked(id, host, options.cutoverAt);
      return id;
    };
    spy(commands, 'cutover', (id) => this.#heldCopies.released(id));
    spy(commands, 'stop', (vm) => this.#stopping(vm));
    spy(commands, 'changeGroup', (change) => {
      if (change?.type === 'remove') this.removed.add(change.host);
    });
  }

  #stopping(vm: string): void {
    this.stopped.add(vm);
    const history = this.#agents.log.vms.get(vm);
    if (history !== undefined) history.lostBecause ??= 'it was stopped';
  }
}

/** Shows `see` the first argument of each call of a method. */
function spy<T extends Record<K, (first: never, ...rest: never[]) => void>, K extends keyof T>(
  object: T,
  method: K,
  see: (first: Parameters<T[K]>[0]) => void,
): void {
  const original = object[method];
  object[method] = ((first, ...rest) => {
    see(first);
    original.call(object, first, ...rest);
  }) as T[K];
}
