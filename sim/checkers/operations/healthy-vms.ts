/**
 * Checks that no agent kills the process that holds a VM's current state, unless an operator asked
 * for it or a fault had already made the process unusable.
 */

import { SimQemu } from '../../hypervisor/qemu/qemu.ts';
import type { Copy } from '../../operations/journal.ts';
import type { Command } from '../../operations/operator/commands.ts';
import { SECOND_US, type Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';
import type { LeaseClaims } from './leases.ts';
import { isShutdownOverdue } from './shutdowns.ts';

/** A stop whose answer was lost, or a guest that is slow to shut down, may take effect this much later. */
const LATE_STOP_US = 30 * SECOND_US;
const ANSWER_US = 5_000;
const REFUSALS: readonly string[] = [
  'ERR_DWCP_GUEST_UNKNOWN',
  'ERR_DWCP_GUEST_STATE',
  'ERR_DWCP_UNSUPPORTED',
];

export class HealthyVms {
  readonly #site: Site;
  readonly #leaseClaims: LeaseClaims;
  /**
   * By VM, the destination copy that holds the current state but has not run yet, as after
   * migrating a paused VM.
   */
  readonly #targets = new Map<string, Copy>();
  /** Copies that an agent may end. */
  readonly #killableCopies = new Set<Copy>();
  /**
   * Booted copies without a stored record. Their start has not succeeded yet, so the agent may undo
   * it.
   */
  readonly #unrecorded = new Set<Copy>();
  /**
   * Copies whose record is stored but whose start has not been answered. If the record is lost,
   * they count as unrecorded again.
   */
  readonly #justRecorded = new Set<Copy>();
  readonly #booting = new Set<string>();
  readonly #openStops = new Map<Command, number>();
  /** Hosts that an operator has declared fenced. */
  readonly #declaredFenced = new Set<string>();

  constructor(site: Site, leaseClaims: LeaseClaims) {
    this.#site = site;
    this.#leaseClaims = leaseClaims;
    const { journal, copies, world } = site;
    journal.on('booting', (host, { vm }) => {
      this.#booting.add(`${host.name} ${vm}`);
      this.#targets.delete(vm);
    });
    journal.on('copyStarted', (host, { copy }) => {
      if (this.#booting.delete(`${host.name} ${copy.process.vm}`)) this.#unrecorded.add(copy);
    });
    journal.on('record', (host, { key, change, stage }) => {
      if (change !== 'put' || stage !== 'done') return;
      for (const copy of copies.on(host)) {
        if (key !== `guest/${copy.process.vm}` || !this.#unrecorded.delete(copy)) continue;
        this.#justRecorded.add(copy);
        host.after(ANSWER_US, 'recorded', () => void this.#justRecorded.delete(copy));
      }
    });
    journal.on('asked', (host, { call: { command } }) => this.#asked(host, command));
    journal.on('answered', (_, { call: { command }, outcome }) => {
      if (command.type !== 'stop') return;
      if (outcome.ok || REFUSALS.includes(outcome.error.code)) this.#openStops.delete(command);
      else this.#openStops.set(command, world.nowUs + LATE_STOP_US);
    });
    journal.on('agentStarted', (host) => {
      for (const copy of copies.on(host)) this.#justRecorded.delete(copy);
    });
    journal.on('directoryReplaced', (host) => {
      this.#declaredFenced.delete(host.name);
      for (const copy of copies.on(host))
        if (this.#justRecorded.has(copy)) this.#unrecorded.add(copy);
    });
    journal.on('copyEnded', (host, { copy }) => this.#ended(host, copy));
  }

  #asked(at: SimHost, command: Command): void {
    if (command.type === 'claim' && command.discardCopy === true) this.#discards(at, command.vm);
    if (command.type === 'stop') this.#openStops.set(command, Number.POSITIVE_INFINITY);
    if (command.type !== 'group' || !('hostIsFenced' in command.change)) return;
    const { host } = command.change;
    const { isPowered, isIsolated } = this.#site.machine(this.#site.world.hostNamed(host));
    if (!isPowered || isIsolated) this.#declaredFenced.add(host);
  }

  /** `--discard-copy` asks for the end of the host's paused copy, even if that is the current one. */
  #discards(host: SimHost, vm: string): void {
    for (const copy of this.#site.copies.on(host)) {
      if (copy.process.vm === vm && !copy.process.isExecuting) this.#killableCopies.add(copy);
    }
  }

  #ended(host: SimHost, copy: Copy): void {
    const { copies, agents, world } = this.#site;
    const { process } = copy;
    const others = copies.of(process.vm);
    if (copy.isKilledFromOutside || this.#mayEnd(host, copy)) {
      // The log may have given the VM to this copy, or post-copy may have depended on it.
      for (const other of others) if (!other.process.isExecuting) this.#killableCopies.add(other);
      return;
    }
    const { last } = agents.log.vm(process.vm);
    const isTarget =
      this.#targets.get(process.vm) === copy && !others.some((each) => each.process === last);
    if (last !== process && !isTarget) return;
    const successor = others.find((other) => other.process.instance > process.instance);
    if (successor !== undefined && !copies.wasExecuting(copy))
      return void this.#targets.set(process.vm, successor);
    world.violate(
      'healthy-vms',
      `the agent of ${host.name} ended ${process.vm}, which nobody had stopped or fenced`,
    );
  }

  /** A guest with a power button must get all its time to shut down. */
  #mayEndWithHost(host: SimHost, { process }: Copy): boolean {
    const { shutdownSinceUs } = this.#site.machine(host);
    if (shutdownSinceUs === null) return false;
    if (!(process instanceof SimQemu) || process.hasShutDown) return true;
    return isShutdownOverdue(this.#site, host);
  }

  #mayEnd(host: SimHost, copy: Copy): boolean {
    const { process } = copy;
    const { nowUs } = this.#site.world;
    const isStopped = [...this.#openStops].some(([stop, untilUs]) => {
      return 'vm' in stop && stop.vm === process.vm && nowUs <= untilUs;
    });
    if (
      isStopped ||
      this.#leaseClaims.isSuperseded(copy) ||
      this.#leaseClaims.isParkedThroughRecovery(copy) ||
      this.#mayEndWithHost(host, copy) ||
      process.missingPages.size > 0 ||
      this.#unrecorded.has(copy) ||
      this.#declaredFenced.has(host.name)
    )
      return true;
    return (
      this.#site.machine(host).isIsolated ||
      (this.#killableCopies.has(copy) && !this.#site.copies.wasExecuting(copy))
    );
  }
}
