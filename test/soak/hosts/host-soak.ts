/** Takes the steps of a soak, and checks after each that the cluster has recovered. */
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import type { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { Draw } from '../../integration/faults/draw.ts';
import { until } from '../../util/until.ts';
import { Guests } from './guests.ts';
import { isFrozen, Operator, WITHIN_MS } from './operator.ts';
import { judgeResets } from './resets.ts';
import { judgeRestarts, type SourceView, wasCommittedTo } from './restarts.ts';
import {
  type Fault,
  HOSTS,
  LASTS_UNTIL_FAILOVER,
  othersThan,
  pick,
  rebootsVm,
  type Step,
} from './schedule.ts';
import { type Reading, readUsage } from './usage.ts';
import type { Verdict } from './verdict.ts';
import { createVm, isProtected, VMS, type Vm } from './vms.ts';

const AGENT = /^\S*(?:node|dwcp) .*\bagent --config/;
const LIBVIRTD = /^\S*\/libvirtd /;
/** The guests check all their memory and all their blocks within this many ticks. */
const TICKS_PER_FULL_CHECK = 1024;

interface StepResult {
  /** How the step's migrations ended. */
  readonly summary: string;
  /** The VM whose migration was committed to the host that failed. */
  readonly committed?: Vm | undefined;
}

/** Ends a fault that outlasts its injection. */
type EndFault = () => Promise<void>;

export class HostSoak {
  readonly guests: Guests;
  readonly operator: Operator;
  readonly #lab: LibvirtCluster;
  readonly #verdict: Verdict;

  constructor(lab: LibvirtCluster, verdict: Verdict) {
    this.#lab = lab;
    this.#verdict = verdict;
    this.guests = new Guests(lab.hosts, verdict);
    this.operator = new Operator(lab, this.guests, verdict);
  }

  /** Each VM migrates once, so that faults can be timed by how long that takes. */
  async begin(): Promise<void> {
    for (const vm of VMS) await createVm(this.#lab, vm);
    await this.#lab.dwcp('a', 'vm', 'protect', ...VMS.filter(isProtected).map(({ name }) => name));
    await this.operator.recover();
    for (const vm of VMS) await this.operator.migrate(vm, othersThan(vm.firstHost)[0] as string);
    await this.operator.recover();
  }

  /** Waits until the guests have checked all their memory and blocks after the last step. */
  async finish(): Promise<void> {
    const tickOf = (vm: Vm): number => this.guests.of(vm).highestTick;
    const wanted = VMS.map((vm) => ({ vm, tick: tickOf(vm) + TICKS_PER_FULL_CHECK }));
    const isDone = (): boolean => wanted.every(({ vm, tick }) => tickOf(vm) >= tick);
    await until(isDone, 'the last checks of the guests', { withinMs: WITHIN_MS });
  }

  /** Reads the journals from their beginning, so a later call makes up for a host that is off. */
  async checkGuards(): Promise<void> {
    const journals = new Map<string, string>();
    for (const host of this.#lab.hosts.filter(({ isOn }) => isOn))
      journals.set(host.name, await host.journal('-u', 'dwcp-guard'));
    judgeResets(journals, this.#verdict);
  }

  usage(host: string): readonly Reading[] {
    const pid = this.#agentPid(host) ?? assert.fail(`no agent runs on ${host}`);
    return readUsage(pid, (path) => this.#lab.host(host).file(path));
  }

  /** Resolves with how the step's migrations ended. */
  async take(step: Step): Promise<string> {
    const pids = new Map(HOSTS.map((host) => [host, this.#agentPid(host)]));
    const before = VMS.map((vm) => ({ vm, boots: this.guests.of(vm).boots }));
    const { summary, committed } = await this.#act(step);
    if (this.#verdict.isFatal) return summary;
    await this.operator.recover();
    this.operator.count(step.action);

    const agents = HOSTS.filter((host) => this.#agentPid(host) !== pids.get(host));
    const vms = before.map(({ vm, boots }) => ({
      name: vm.name,
      isProtected: isProtected(vm),
      lastHosts: this.guests.of(vm).hostsBeforeBoots.slice(boots),
      wasCommitted: vm === committed,
    }));
    const reboots = vms.flatMap(({ lastHosts }) => lastHosts).length;
    if (reboots > 0) this.operator.count('VM restarts', reboots);
    judgeRestarts(step, { agents, vms }, this.#verdict);
    return summary;
  }

  async #act(step: Step): Promise<StepResult> {
    const { action, host, peer } = step;
    const draw = new Draw(step.seed);
    if (action === 'drain') {
      await this.operator.drain(host, peer);
      return { summary: '' };
    }
    if (action === 'migration' || action === 'concurrent migrations') {
      const vms = action === 'migration' ? [pick(draw, VMS)] : VMS;
      const summaries = await Promise.all(
        vms.map((vm) => this.operator.migrate(vm, pick(draw, othersThan(this.guests.hostOf(vm))))),
      );
      return { summary: summaries.join(', ') };
    }
    return await this.#runFault(action, step, draw);
  }

  async #runFault(fault: Fault, step: Step, draw: Draw): Promise<StepResult> {
    const { host, peer, role } = step;
    const [from, to] = role === 'source' ? [host, peer] : [peer, host];
    const migrant = role === null ? null : pick(draw, VMS);
    if (migrant !== null) await this.#place(migrant, from);
    // The failover needs a protected VM that stays on the host.
    const candidates = VMS.filter((vm) => vm !== migrant && isProtected(vm));
    if (LASTS_UNTIL_FAILOVER.includes(fault)) await this.#place(pick(draw, candidates), host);
    // This includes a VM that is leaving, but not one that is arriving, which no lease may cover yet.
    const residents = VMS.filter((vm) => this.guests.hostOf(vm) === host);
    if (migrant === null) {
      const endFault = await this.#inject(fault, step, residents);
      await endFault?.();
      return { summary: '' };
    }
    let ending: string | null = null;
    void this.operator.migrate(migrant, to, true).then((summary) => {
      ending = summary;
    });
    await delay(step.share * this.operator.migrationMs(migrant));
    if (ending === null) this.operator.count('faults during a migration');
    const endFault = await this.#inject(fault, step, residents);
    const mayReboot = role === 'destination' && rebootsVm(fault, isProtected(migrant));
    // Ask before a failover or a restart can give the VM another owner.
    const atOutage = mayReboot ? await this.#sourceView(from, migrant) : null;
    await endFault?.();
    if (!this.#verdict.isFatal) await this.operator.recover();
    const isOver = (): string | null => ending ?? (this.#verdict.isFatal ? migrant.name : null);
    const summary = await until(isOver, 'the migration returns', { withinMs: WITHIN_MS });
    if (atOutage === null || this.#verdict.isFatal) return { summary };
    const isCommitted = wasCommittedTo(to, atOutage, await this.#sourceView(from, migrant));
    return { summary, committed: isCommitted ? migrant : undefined };
  }

  async #sourceView(source: string, vm: Vm): Promise<SourceView> {
    const client = this.#lab.client(source);
    // In this order, because the frozen copy is destroyed only after the owner has changed.
    const guests = await client.guests();
    const { owners } = await client.status();
    return {
      isFrozen: guests.some((guest) => guest.name === vm.name && isFrozen(guest)),
      ownership: owners.find((owner) => owner.vm === vm.name),
    };
  }

  async #place(vm: Vm, host: string): Promise<void> {
    if (this.guests.hostOf(vm) === host) return;
    await this.operator.migrate(vm, host);
    await this.operator.awaitRunning([vm]);
    await this.operator.awaitLeases(host);
  }

  /** systemd restarts what is killed. A host that goes down is left off. */
  async #inject(fault: Fault, step: Step, residents: readonly Vm[]): Promise<EndFault | null> {
    const lab = this.#lab;
    const host = lab.host(step.host);
    switch (fault) {
      case 'agent kill':
      case 'libvirtd kill': {
        const killed = await host.kill(fault === 'agent kill' ? AGENT : LIBVIRTD);
        // An idle libvirtd exits by itself.
        this.operator.count('processes killed', killed);
        return null;
      }
      case 'link cut':
      case 'partition': {
        const peer = fault === 'link cut' ? step.peer : undefined;
        await lab.cut(host.name, peer);
        await delay(step.outageMs);
        await lab.heal(host.name, peer);
        return null;
      }
      case 'reboot':
        await host.shutDown('reboot');
        return null;
      case 'power cut':
        await host.powerOff();
        return null;
      case 'power cut until failover':
        await host.powerOff();
        return () => this.#awaitFailover(host.name, residents);
      case 'partition until failover':
        await lab.cut(host.name);
        return async () => {
          await this.#awaitFailover(host.name, residents);
          await lab.heal(host.name);
        };
    }
  }

  async #awaitFailover(host: string, residents: readonly Vm[]): Promise<void> {
    const vms = residents.filter(isProtected);
    await this.operator.awaitRunning(vms, host);
    if (!this.#verdict.isFatal) this.operator.count('VMs that left a silent host', vms.length);
  }

  #agentPid(host: string): number | undefined {
    return this.#lab.host(host).pids(AGENT)[0];
  }
}
