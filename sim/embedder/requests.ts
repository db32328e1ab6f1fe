/**
 * Notes what the embedder's code asks of its nodes, because the checkers must tell a requested stop
 * or switchover from a wrong one. It changes no request and no answer.
 */

import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import { migrationIdOfAttempt } from '../../src/actors/ids.ts';
import { Stop } from '../../src/protocols/vms/stop.ts';
import type { SimAgents } from '../agents/agents.ts';
import { checkReceipt } from '../agents/receipts.ts';
import type { HeldCopies } from '../checkers/held-copies.ts';
import type { SimHost } from '../world/world.ts';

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

  watch(host: SimHost, { actor, changes, vms, ownership, view }: SpawnedNode): void {
    view.events$.subscribe((event) => {
      if (event.type === 'migration')
        this.migrations.add(migrationIdOfAttempt(event.status.migrationId));
    });
    ownership.onChange((_, now) => this.#heldCopies.applied(now));
    const tell = actor.tell.bind(actor);
    actor.tell = (message) => {
      if (message.type === 'cutover') this.#heldCopies.released(message.migrationId);
      if (message.type !== 'migrate') return tell(message);
      const { migrationId, options } = message;
      if (options.hold === true) this.#heldCopies.asked(migrationId, host, options.cutoverAt);
      const done: typeof message.done = (outcome) => {
        checkReceipt(host.world, outcome);
        message.done(outcome);
      };
      return tell({ ...message, done });
    };
    const run = vms.run.bind(vms);
    vms.run = (procedure, done) => {
      if (procedure instanceof Stop) this.#stopping(procedure.vm);
      run(procedure, done);
    };
    const tellChanges = changes.tell.bind(changes);
    changes.tell = (message) => {
      if (message.type === 'change' && message.change.type === 'remove')
        this.removed.add(message.change.host);
      return tellChanges(message);
    };
  }

  #stopping(vm: string): void {
    this.stopped.add(vm);
    const history = this.#agents.log.vms.get(vm);
    if (history !== undefined) history.lostBecause ??= 'it was stopped';
  }
}
