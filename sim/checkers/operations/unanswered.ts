/** Checks that, once all faults are healed, every command is answered and every plan ends. */
import type { Call } from '../../operations/operator/commands.ts';
import type { Site } from '../../operations/site/site.ts';

export class Unanswered {
  readonly #site: Site;
  readonly #open = new Set<Call>();

  constructor(site: Site) {
    this.#site = site;
    site.journal.on('asked', (_, { call }) => this.#open.add(call));
    site.journal.on('answered', (_, { call }) => this.#open.delete(call));
  }

  find(): string | null {
    const [call] = this.#open;
    if (call !== undefined)
      return `${call.host.name} does not answer ${JSON.stringify(call.command)}`;
    const { world, agents } = this.#site;
    const plans = world.hosts.flatMap(
      (host) => agents.node(host)?.placement.plans.displayedPlans() ?? [],
    );
    const running = plans.find(({ state }) => state !== 'ended');
    return running === undefined ? null : `a plan does not end: ${JSON.stringify(running)}`;
  }
}
