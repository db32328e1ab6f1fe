/**
 * Restarts the defined VMs of dead hosts. The leader picks an heir for each VM, and the heir fences the dead host, claims the VM
 * and starts the VM. A VM stays with the dead host until then, so a new leader needs to be told nothing.
 */
import { NO_RULES, PRIORITY_WEIGHTS } from '../../../ports/placement.ts';
import type { Cluster } from '../../../protocols/placement/cluster.ts';
import { guestError } from '../../../util/promised.ts';
import { chooseHost, refuseSecondCopy } from './choice.ts';
import { factsOf } from './definition.ts';
import type { VmHost, VmHostParts, VmRequest } from './vm-host.ts';

export interface RestartParts extends VmHostParts {
  readonly host: VmHost;
  readonly survey: () => Promise<Cluster>;
  readonly ask: (host: string, request: VmRequest) => Promise<unknown>;
}

export class Restarts {
  readonly #parts: RestartParts;
  /** By VM, the last reason why the VM still waits: each is logged once. */
  readonly #obstacles = new Map<string, string>();

  constructor(parts: RestartParts) {
    this.#parts = parts;
  }

  /** Tries each VM of `deadHosts` once, urgent VMs first. */
  async round(deadHosts: readonly string[]): Promise<void> {
    const { node, options } = this.#parts;
    const orphans = deadHosts.flatMap((host) =>
      node.ownership.list().filter(({ owner }) => owner === host),
    );
    if (orphans.length === 0) this.#obstacles.clear();
    const weightOf = (vm: string): number =>
      PRIORITY_WEIGHTS[(node.placement.rules.get(vm) ?? NO_RULES).priority];
    for (const { vm } of orphans.sort((a, b) => weightOf(b.vm) - weightOf(a.vm))) {
      if (node.ownership.group().leader !== options.id) return;
      const obstacle = await this.#restart(vm).catch((error) => guestError(error).message);
      if (obstacle === null || obstacle === this.#obstacles.get(vm)) continue;
      this.#obstacles.set(vm, obstacle);
      options.logger?.warn({ vm }, `a VM of a dead host is not restarted: ${obstacle}`);
    }
  }

  /** Resolves with null once the VM runs, and else with why no restart is tried. */
  async #restart(vm: string): Promise<string | null> {
    const { node, host, survey, ask } = this.#parts;
    const definition = host.definitions.get(vm);
    if (definition === null) return 'the VM is not defined';
    if (definition.images !== null) return 'the VM has local disks';
    const cluster = await survey();
    refuseSecondCopy(vm, null, cluster);
    // The destination of a broken move may still hold a twin under the name of the VM.
    const avoided = node.ownership.get(vm)?.migration?.to;
    const heir = chooseHost(factsOf(vm, definition.spec), cluster, { avoided });
    if (!host.trustsPeers) {
      const witnesses = node.ownership.group().voters.filter((voter) => voter !== heir);
      await Promise.allSettled(witnesses.map((voter) => ask(voter, { type: 'vouch', vm, heir })));
    }
    await ask(heir, { type: 'inherit', vm });
    return null;
  }
}
