/**
 * Checks that, without an operator's help, every VM process has an entry in the ownership log and
 * every entry has a process. Two cases that an agent cannot know about are exempt: a process whose
 * records were lost, and an entry for which it never recorded a process.
 */
import type { Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';

export class Custody {
  readonly #site: Site;
  /** By host, each VM and epoch whose process the agent has recorded. Such an agent knows when the VM is off. */
  readonly #recorded = new Map<SimHost, Set<string>>();

  constructor(site: Site) {
    this.#site = site;
    const { journal, agents, world } = site;
    journal.on('record', (host, { key, change, stage }) => {
      // If the write failed, the agent may legitimately refuse a later start.
      if (stage === 'failed') this.#recorded.delete(host);
      if (stage !== 'done' || change !== 'put' || !key.startsWith('guest/')) return;
      const status = agents.node(host)?.view.guests.get(key.slice('guest/'.length));
      const known = this.#recorded.get(host) ?? new Set<string>();
      if (status !== undefined)
        this.#recorded.set(host, known.add(`${status.name} ${status.epoch}`));
    });
    journal.on('directoryReplaced', (host) => this.#recorded.delete(host));
    journal.on('copyStarted', (host, { copy: { process } }) => {
      if (site.copies.vmsOutside.has(process.vm))
        world.violate(
          'custody',
          `${host.name} started ${process.vm}, which runs outside the cluster`,
        );
    });
    journal.on('answered', (host, { call: { command }, outcome }) => {
      if (command.type !== 'start' || outcome.ok) return;
      // Under PBFT an owner refuses a peer's request, whatever it knows about the VM.
      if (outcome.error.code === 'ERR_DWCP_UNSUPPORTED') return;
      const asksForConfirmation = outcome.error.hint?.includes('--already-off') === true;
      const runs = site.copies.of(command.vm).length > 0 || site.copies.vmsOutside.has(command.vm);
      if (!asksForConfirmation || runs) return;
      if (!this.#isKnown(host, command.vm)) return;
      world.violate(
        'custody',
        `an agent could know that ${command.vm} is off: ${outcome.error.message}`,
      );
    });
  }

  /** A mismatch that the agents have to resolve by themselves, or null. */
  findUnresolvedMismatch(): string | null {
    const { vms, copies, agents, world } = this.#site;
    for (const copy of copies.liveCopies) {
      const { vm, host, simHost, isExecuting } = copy.process;
      if (!copies.isListed(copy)) {
        if (copy.isForgotten) continue;
        return `a process of ${vm} lives on ${host}, whose agent does not list it`;
      }
      const owner = agents.node(simHost)?.ownership.get(vm)?.owner ?? null;
      // A frozen copy may wait for an operator if the destination has no process that could confirm
      // the migration.
      const isLast =
        !isExecuting && copies.of(vm).filter((each) => copies.isListed(each)).length === 1;
      if (owner !== host && !(isLast && owner !== null))
        return `${vm} has a process on ${host}, and the log names ${owner}`;
    }
    const stranded = vms.find(({ name }) => {
      return copies.of(name).length === 0 && world.hosts.some((host) => this.#isKnown(host, name));
    });
    return stranded === undefined
      ? null
      : `the log has an entry for ${stranded.name}, which has ended`;
  }

  /** Null when the VM has one process, in the state that its operator left it in, and all hosts name its owner. */
  unsettled(vm: string): string | null {
    const { copies, agents, world } = this.#site;
    const [copy, ...others] = copies.of(vm);
    if (copy === undefined) return `${vm} has no process`;
    const { host, simHost, isExecuting } = copy.process;
    if (others.length > 0) return `${vm} has processes on ${host} and ${others[0]?.process.host}`;
    if (isExecuting === agents.log.vm(vm).isPausedByOperator)
      return `${vm} ${isExecuting ? 'runs' : 'is paused'} on ${host}`;
    const status = agents.node(simHost)?.view.guests.get(vm);
    const isShown =
      status?.state === (isExecuting ? 'running' : 'paused') && status.migrationId === null;
    if (!isShown || !copies.isListed(copy))
      return `the agent of ${host} shows ${vm} as ${status?.state}`;
    const top = copy.process.block.images[0]?.path;
    const logged = agents.node(simHost)?.ownership.history(vm)?.images ?? [];
    if (top !== undefined && !logged.some(({ file }) => file === top))
      return `the log lacks ${top}`;
    const dissenter = world.hosts.find((other) => {
      const entry = agents.node(other)?.ownership.get(vm);
      return entry?.owner !== host || entry.migration !== null || entry.epoch !== status.epoch;
    });
    return dissenter === undefined
      ? null
      : `the log of ${dissenter.name} does not give ${vm} to ${host}`;
  }

  /**
   * True if the VM's owner, according to `viewer`'s log, has recorded a process in the current
   * epoch.
   */
  #isKnown(viewer: SimHost, vm: string): boolean {
    const { agents, world } = this.#site;
    const entry = agents.node(viewer)?.ownership.get(vm) ?? null;
    if (entry === null) return false;
    return this.#recorded.get(world.hostNamed(entry.owner))?.has(`${vm} ${entry.epoch}`) === true;
  }
}
