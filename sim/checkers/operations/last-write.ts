/**
 * Checks that a VM that boots or resumes sees the last write to its disks, that a resumed copy
 * continues exactly where the VM was, and that a VM paused by its operator does not run unasked. Two
 * cases that no agent can detect are exempt:
 *
 * - A claim resumes the frozen copy of a diskless VM, and no host has learned that the VM ran at
 *   its destination.
 * - An operator pauses a VM after its migration, or its parking, has begun to pause it.
 */
import type { MigrationPhase } from '../../../src/api/status.ts';
import type { GuestStart } from '../../hypervisor/guest-log.ts';
import type { Call } from '../../operations/operator/commands.ts';
import { SECOND_US, type Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';

const LATE_RESUME_US = 60 * SECOND_US;

export class LastWrite {
  readonly #site: Site;
  /** The frozen instances that an operator claimed before they were known to be outdated. */
  readonly #claimed = new Set<number>();
  /** The instances whose agent has reported that the VM resumed on another host. */
  readonly #knownOutdated = new Set<number>();
  /** The VMs that were running when their last migration began its switchover, and have not resumed since. */
  readonly #switching = new Set<string>();
  /** The phase that the source of each VM's latest migration has reported last. */
  readonly #phases = new Map<string, MigrationPhase>();
  /** The calls of `vm resume` that have not succeeded, and so may still take effect. */
  readonly #openResumes = new Map<Call, string>();
  #seen = 0;

  constructor(site: Site) {
    this.#site = site;
    const { journal, agents } = site;
    journal.on('answered', (_, { call, outcome }) => {
      if (outcome.ok || outcome.error.code === 'ERR_DWCP_GUEST_STATE')
        this.#openResumes.delete(call);
    });
    journal.on('asked', (host, { call }) => {
      const { command } = call;
      if (command.type === 'resume') this.#openResumes.set(call, command.vm);
      if (command.type !== 'claim' || command.discardCopy === true) return;
      if (site.hasRunAtOwner(host, command.vm)) return;
      for (const instance of this.#frozen(host, command.vm)) this.#claimed.add(instance);
    });
    journal.on('event', (host, { event }) => {
      if (event.type !== 'migration' || event.status.side !== 'source') return;
      const { phase, guest } = event.status;
      const { last, isPausedByOperator } = agents.log.vm(guest);
      if (phase === 'preflight') this.#switching.delete(guest);
      if (beginsPause(this.#phases.get(guest), phase) && !isPausedByOperator)
        this.#switching.add(guest);
      this.#phases.set(guest, phase);
      if (phase !== 'verifying' || last === null || last.host === host.name) return;
      for (const instance of this.#frozen(host, guest)) this.#knownOutdated.add(instance);
    });
  }

  check(): string | null {
    const { log } = this.#site.agents;
    for (; this.#seen < log.starts.length; this.#seen += 1) {
      const start = log.starts[this.#seen] as GuestStart;
      const history = log.vm(start.vm);
      const isClaimed =
        this.#claimed.delete(start.instance) && !this.#knownOutdated.has(start.instance);
      if (this.#switching.delete(start.vm) || isClaimed) history.isPausedByOperator = false;
      const { world } = this.#site;
      if (this.#site.machine(world.hostNamed(start.host)).shutdownSinceUs !== null) {
        world.sometimes('a paused VM was resumed to shut down', history.isPausedByOperator);
        history.isPausedByOperator = false;
      }
      if (this.#mayBeResumed(start.vm)) {
        world.sometimes('a command resumed a paused VM', history.isPausedByOperator);
        history.isPausedByOperator = false;
      }
      if (history.isPausedByOperator) return `${start.vm} was paused, and runs on ${start.host}`;
      const flaw = findStartViolation(start);
      if (flaw === null) continue;
      const hasDisks = history.last?.block.images.length !== 0;
      if (hasDisks || !isClaimed) return flaw;
      this.#site.world.sometimes('a VM lost writes that no agent knew of');
      history.done = start.counter;
    }
    return log.wrongLatePage;
  }

  #mayBeResumed(vm: string): boolean {
    const sinceUs = this.#site.world.nowUs - LATE_RESUME_US;
    return [...this.#openResumes].some(([{ beganUs }, each]) => each === vm && beganUs > sinceUs);
  }

  #frozen(host: SimHost, vm: string): readonly number[] {
    const processes = this.#site.copies.on(host).map(({ process }) => process);
    return processes
      .filter((each) => each.vm === vm && !each.isExecuting)
      .map(({ instance }) => instance);
  }
}

/** A switch to post-copy has no last copy, so it pauses the VM as it leaves pre-copy. */
function beginsPause(before: MigrationPhase | undefined, phase: MigrationPhase): boolean {
  return phase === 'stopAndCopy' || (before === 'precopy' && phase === 'committing');
}

function findStartViolation({
  vm,
  host,
  counter,
  doneBefore,
  differentPage,
  diskFlaw,
}: GuestStart): string | null {
  if (counter !== doneBefore)
    return `${vm} goes on at ${host} from operation ${counter}, it had done ${doneBefore}`;
  if (diskFlaw !== null) return `${vm} runs at ${host} on a disk that ${diskFlaw}`;
  return differentPage === null
    ? null
    : `${vm} runs at ${host} with another page ${differentPage} than it had before`;
}
