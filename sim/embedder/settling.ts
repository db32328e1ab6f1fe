/**
 * Decides when a healed cluster has settled: every node is back, every VM runs under its agent, and
 * the embedder's own condition holds.
 */
import { inspect } from 'node:util';
import { askedId } from '../../src/actors/ids.ts';
import type { NodeView } from '../../src/actors/view/view.ts';
import type { DwcpNode } from '../../src/api.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import type { SimAgents } from '../agents/agents.ts';
import { lostVms, type SettledView, unsettled } from '../checkers/settled.ts';
import type { GuestProcess } from '../hypervisor/guest-process.ts';
import type { SimHost } from '../world/host.ts';
import type { ClusterScenario } from './options.ts';
import type { Requests } from './requests.ts';

const LOOK_EVERY_US = 100_000;

interface SettlingParts {
  readonly agents: SimAgents;
  readonly requests: Requests;
  readonly nodes: () => readonly DwcpNode[];
  readonly settled: ClusterScenario['settled'];
  readonly haveAgentsReturned: () => boolean;
  readonly progressUs: number;
}

export class Settling {
  readonly #parts: SettlingParts;
  /** The hosts whose node was stopped on purpose. */
  readonly #stopped = new Set<SimHost>();
  /** The migrations that began before the faults ended. Null until then. */
  #oldMigrations: ReadonlySet<string> | null = null;
  #isOver = false;
  #deadlineUs = Number.POSITIVE_INFINITY;
  /** The cluster has come to rest, and the run goes on only to let the agents finish. */
  #isWaitingForAgents = false;
  #problem = { checker: 'progress', message: '', cause: undefined as unknown };
  /** Describes the first data directory that a fault has made unusable. */
  #damage: string | null = null;

  constructor(parts: SettlingParts) {
    this.#parts = parts;
    for (const host of parts.agents.world.hosts) {
      host.whenCrashed(() => void this.#stopped.delete(host));
    }
  }

  stopped(host: SimHost): void {
    this.#stopped.add(host);
  }

  /** A node has refused its data directory. That is expected only after a fault has damaged it. */
  damaged(host: SimHost, error: DwcpError): void {
    const { faults } = host.world.plan;
    if (!faults.some(({ kind }) => kind === 'disk-bit-rot')) return;
    this.#damage ??= `${host.name}: ${error.message}`;
  }

  /** The first call means that the faults have ended. */
  isOver(): boolean {
    if (this.#oldMigrations === null) this.#healed();
    const isTimeUp = this.#parts.agents.world.nowUs + LOOK_EVERY_US >= this.#deadlineUs;
    return this.#isOver || (this.#isWaitingForAgents && isTimeUp);
  }

  /** For a run that did not settle: returns why it could not, or else fails it. */
  verdict(): string | null {
    const excuse = this.#damage ?? this.#awaitedClaim();
    if (excuse !== null) return excuse;
    const { checker, message, cause } = this.#problem;
    const lost = lostVms(this.#view());
    const details = cause === undefined ? null : new Error(message, { cause });
    this.#parts.agents.world.violate(
      checker,
      [`after the faults ended, ${message}`, ...lost].join('; lost '),
      details,
    );
    return null;
  }

  #healed(): void {
    this.#oldMigrations = new Set(this.#parts.requests.migrations);
    this.#deadlineUs = this.#parts.agents.world.nowUs + this.#parts.progressUs;
    this.#lookLater();
  }

  #lookLater(): void {
    const { world } = this.#parts.agents;
    world.schedule(
      world.nowUs + LOOK_EVERY_US,
      'settled?',
      'observer',
      null,
      () => void this.#look(),
    );
  }

  async #look(): Promise<void> {
    const { agents } = this.#parts;
    // The error of a failed disk asks the operator to restart the agent.
    for (const host of agents.hurt) agents.restart(host);
    const stuck = this.#missingNode() ?? unsettled(this.#view());
    if (stuck !== null) this.#problem = { checker: 'progress', message: stuck, cause: undefined };
    else this.#isOver = await this.#askEmbedder();
    if (!this.#isOver) this.#lookLater();
  }

  async #askEmbedder(): Promise<boolean> {
    const { nodes, settled, haveAgentsReturned } = this.#parts;
    if (settled === undefined) {
      this.#isWaitingForAgents = true;
      return haveAgentsReturned();
    }
    const note = (message: string, cause?: unknown): void => {
      this.#problem = { checker: 'settled', message, cause };
    };
    if (this.#problem.checker !== 'settled') note('settled(nodes) never answered');
    try {
      const answer: unknown = await settled(nodes());
      if (answer === true) return true;
      const instead =
        answer === false ? '' : `: it must return a boolean, not ${inspect(answer, { depth: -1 })}`;
      note(`settled(nodes) never became true${instead}`);
    } catch (error) {
      note(
        `settled(nodes) kept throwing: ${error instanceof Error ? error.message : inspect(error)}`,
        error,
      );
    }
    return false;
  }

  #missingNode(): string | null {
    const { agents, nodes } = this.#parts;
    const expected = agents.world.hosts.filter((host) => !this.#stopped.has(host));
    const down = expected.find((host) => agents.node(host) === null);
    if (down !== undefined) return `the node of ${down.name} did not start`;
    // The stopped nodes may have taken the quorum with them.
    if (this.#stopped.size > 0) return null;
    const leaderless = nodes().find((node) => node.group().leader === null);
    return leaderless === undefined ? null : `${leaderless.id} has no leader`;
  }

  /** If a fault kills the destination after the commit, only an operator may resume the source. */
  #awaitedClaim(): string | null {
    const { agents } = this.#parts;
    for (const [vm, { lostBecause, runner }] of agents.log.vms) {
      if (lostBecause === null || runner !== null) continue;
      const isUndecided = ({ host }: GuestProcess): boolean =>
        this.#viewOf(host)?.guests.get(vm)?.state === 'outcomeUnknown';
      if (agents.processesOf(vm).some(isUndecided)) return `${vm} needs a claim: ${lostBecause}`;
    }
    return null;
  }

  /** The VMs that must come to rest. */
  #view(): SettledView {
    const { agents, requests } = this.#parts;
    const isExempt = (vm: string): boolean => requests.stopped.has(vm) || this.#isMoving(vm);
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
  #isMoving(vm: string): boolean {
    return this.#parts.agents.processesOf(vm).some(({ host }) => {
      const view = this.#viewOf(host);
      const id = view?.guests.get(vm)?.migrationId ?? null;
      return id !== null && (!this.#oldMigrations?.has(askedId(id)) || view?.isHeld(id));
    });
  }

  #viewOf(host: string): NodeView | undefined {
    const { agents } = this.#parts;
    return agents.node(agents.world.hostNamed(host))?.view;
  }
}
