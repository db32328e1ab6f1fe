/** Tells whether dwcp itself has come to rest: every node is back, and every VM runs under its agent. */
import { migrationIdOfAttempt } from '../../src/actors/ids.ts';
import type { NodeView } from '../../src/actors/view/view.ts';
import type { DwcpNode } from '../../src/api/node.ts';
import type { SimAgents } from '../agents/agents.ts';
import { lostVms, type SettledView, unsettled } from '../checkers/settled.ts';
import type { GuestProcess } from '../hypervisor/guest-process.ts';
import type { SimHost } from '../world/world.ts';
import type { Machines } from './machines.ts';
import type { Requests } from './requests.ts';

export interface RestDependencies {
  readonly agents: SimAgents;
  readonly machines: Machines;
  readonly requests: Requests;
  readonly nodes: () => readonly DwcpNode[];
}

export class QuiescenceCheck {
  readonly #dependencies: RestDependencies;
  /** The hosts whose node was stopped on purpose. */
  readonly #stopped = new Set<SimHost>();
  /** The migrations that began before the faults ended. */
  #oldMigrations: ReadonlySet<string> = new Set();

  constructor(dependencies: RestDependencies) {
    this.#dependencies = dependencies;
    for (const host of dependencies.agents.world.hosts) {
      host.whenCrashed(() => void this.#stopped.delete(host));
    }
  }

  stopped(host: SimHost): void {
    this.#stopped.add(host);
  }

  faultsEnded(): void {
    this.#oldMigrations = new Set(this.#dependencies.requests.migrations);
  }

  /** Null if the cluster is at rest. */
  problem(): string | null {
    return this.#missingNode() ?? unsettled(this.#view());
  }

  lostVms(): readonly string[] {
    return lostVms(this.#view());
  }

  /** Whether the hosts that are neither lost nor killed are a majority. */
  hasQuorum(): boolean {
    return 2 * this.#absentHosts().length < this.#dependencies.agents.world.hosts.length;
  }

  /** If a fault kills the destination after the commit, only an operator may resume the source. */
  awaitedClaim(): string | null {
    const { agents } = this.#dependencies;
    for (const [vm, { lostBecause, runner }] of agents.log.vms) {
      if (lostBecause === null || runner !== null) continue;
      const isUndecided = ({ host }: GuestProcess): boolean =>
        this.#viewOf(host)?.guests.get(vm)?.state === 'outcomeUnknown';
      if (agents.processesOf(vm).some(isUndecided)) return `${vm} needs a claim: ${lostBecause}`;
    }
    return null;
  }

  #absentHosts(): readonly SimHost[] {
    return this.#dependencies.machines.down('lost', 'killed');
  }

  #missingNode(): string | null {
    const { agents, machines, nodes } = this.#dependencies;
    const [stopping] = machines.down('stopping');
    if (stopping !== undefined) return `the agent of ${stopping.name} did not stop`;
    const away = this.#absentHosts();
    const isExpected = (host: SimHost): boolean => !this.#stopped.has(host) && !away.includes(host);
    const running = nodes().map(({ id }) => id);
    const down = agents.world.hosts.filter(isExpected).find(({ name }) => !running.includes(name));
    if (down !== undefined) return `the node of ${down.name} did not start`;
    // The stopped nodes may have taken the quorum with them.
    if (this.#stopped.size > 0 || !this.hasQuorum()) return null;
    const isLeaderless = (node: DwcpNode): boolean => {
      const { leader } = node.group();
      return leader === null || away.some(({ name }) => name === leader);
    };
    const leaderless = nodes().find(isLeaderless);
    return leaderless === undefined ? null : `${leaderless.id} has no leader`;
  }

  /** The VMs that must come to rest. */
  #view(): SettledView {
    const { agents, requests } = this.#dependencies;
    const isExempt = (vm: string): boolean =>
      requests.stopped.has(vm) || this.#isMigrating(vm) || this.#needsAbsentHost(vm);
    return {
      log: { vms: new Map([...agents.log.vms].filter(([vm]) => !isExempt(vm))) },
      copies: (vm) => agents.processesOf(vm),
      isManaged: (host, vm) => {
        const status = this.#viewOf(host)?.guests.get(vm);
        return status?.state === 'running' && status.migrationId === null;
      },
    };
  }

  /** An agent may migrate forever, so a held migration, or one begun after healing, is in order. */
  #isMigrating(vm: string): boolean {
    return this.#dependencies.agents.processesOf(vm).some(({ host }) => {
      const view = this.#viewOf(host);
      const id = view?.guests.get(vm)?.migrationId ?? null;
      return (
        id !== null && (!this.#oldMigrations.has(migrationIdOfAttempt(id)) || view?.isHeld(id))
      );
    });
  }

  /** Nobody can know what became of a VM on a host that does not answer, or on its way to or from one. */
  #needsAbsentHost(vm: string): boolean {
    const away = this.#absentHosts().map(({ name }) => name);
    if (away.length === 0) return false;
    const { agents, nodes } = this.#dependencies;
    const hosts = nodes().flatMap((node) => [
      ...node.owners().flatMap((each) => (each.vm === vm ? [each.owner, each.movingTo] : [])),
      ...node.migrations().flatMap(({ migrationId, from, to }) => {
        const isCurrent = this.#viewOf(node.id)?.guests.get(vm)?.migrationId === migrationId;
        return isCurrent ? [from, to] : [];
      }),
    ]);
    hosts.push(...agents.processesOf(vm).map(({ host }) => host));
    return !this.hasQuorum() || away.some((name) => hosts.includes(name));
  }

  #viewOf(host: string): NodeView | undefined {
    const { agents } = this.#dependencies;
    return agents.node(agents.world.hostNamed(host))?.view;
  }
}
