/** Takes the steps of a soak, and checks after each that the cluster has recovered. */
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import type { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { Draw } from '../../integration/faults/draw.ts';
import { until } from '../../util/until.ts';
import { Guests } from './guests.ts';
import { Operator, WITHIN_MS } from './operator.ts';
import { type Fault, HOSTS, othersThan, pick, type Step, TAKES_HOST_DOWN } from './schedule.ts';
import { type Reading, readUsage } from './usage.ts';
import type { Verdict } from './verdict.ts';
import { canFailOver, createVm, VMS, type Vm } from './vms.ts';

const AGENT = /^\S*(?:node|dwcp) .*\bagent --config/;
const LIBVIRTD = /^\S*\/libvirtd /;
/** The guests check all their memory and all their blocks within this many ticks. */
const TICKS_PER_LAP = 1024;

export class HostSoak {
  readonly guests: Guests;
  readonly operator: Operator;
  readonly #lab: LibvirtCluster;
  readonly #verdict: Verdict;
  readonly #fenceAfterMs: number;

  constructor(lab: LibvirtCluster, verdict: Verdict, fenceAfterMs: number) {
    this.#lab = lab;
    this.#verdict = verdict;
    this.#fenceAfterMs = fenceAfterMs;
    this.guests = new Guests(lab.hosts, verdict);
    this.operator = new Operator(lab, this.guests, verdict);
  }

  /** Each VM migrates once, so that faults can be timed by how long that takes. */
  async begin(): Promise<void> {
    for (const vm of VMS) await createVm(this.#lab, vm);
    await this.operator.recover();
    for (const vm of VMS) await this.operator.migrate(vm, othersThan(vm.firstHost)[0] as string);
    await this.operator.recover();
  }

  /** Lets the guests check what the last step has left them. */
  async finish(): Promise<void> {
    const tickOf = (vm: Vm): number => this.guests.of(vm).highestTick;
    const wanted = VMS.map((vm) => ({ vm, tick: tickOf(vm) + TICKS_PER_LAP }));
    const isDone = (): boolean => wanted.every(({ vm, tick }) => tickOf(vm) >= tick);
    await until(isDone, 'the last checks of the guests', { withinMs: WITHIN_MS });
  }

  usage(host: string): readonly Reading[] {
    const pid = this.#agentPid(host) ?? assert.fail(`no agent runs on ${host}`);
    return readUsage(pid, (path) => this.#lab.host(host).file(path));
  }

  /** Resolves with what became of the step's migrations. */
  async take(step: Step): Promise<string> {
    const { action, host } = step;
    const agents = HOSTS.map((name) => ({ name, pid: this.#agentPid(name) }));
    const vms = VMS.map((vm) => ({ vm, boots: this.guests.of(vm).boots }));
    const { story, exposed } = await this.#act(step);
    if (this.#verdict.isFatal) return story;
    await this.operator.recover();
    this.operator.count(action);

    const isDown = TAKES_HOST_DOWN.includes(action);
    const blame = (what: string): void =>
      this.#verdict.fail('no restart without a cause', `${what} in a ${action} of ${host}`);
    for (const { name, pid } of agents) {
      const hasCause = name === host && (isDown || action === 'agent kill');
      if (!hasCause && this.#agentPid(name) !== pid) blame(`the agent of ${name} restarted`);
    }
    for (const { vm, boots } of vms) {
      const more = this.guests.of(vm).boots - boots;
      if (more > 0) this.operator.count('VM restarts', more);
      if (more > (isDown && exposed.includes(vm) ? 1 : 0)) blame(`${vm.name} booted ${more} times`);
    }
    return story;
  }

  /** `exposed` are the VMs that were on the step's host, or on their way there. */
  async #act(step: Step): Promise<{ story: string; exposed: readonly Vm[] }> {
    const { action, host, peer } = step;
    const draw = new Draw(step.seed);
    if (action === 'drain') {
      await this.operator.drain(host, peer);
      return { story: '', exposed: [] };
    }
    if (action === 'migration' || action === 'concurrent migrations') {
      const vms = action === 'migration' ? [pick(draw, VMS)] : VMS;
      const stories = await Promise.all(
        vms.map((vm) => this.operator.migrate(vm, pick(draw, othersThan(this.guests.hostOf(vm))))),
      );
      return { story: stories.join(', '), exposed: [] };
    }
    return await this.#provoke(action, step, draw);
  }

  async #provoke(
    fault: Fault,
    step: Step,
    draw: Draw,
  ): Promise<{ story: string; exposed: readonly Vm[] }> {
    const { host, peer, role } = step;
    const [from, to] = role === 'source' ? [host, peer] : [peer, host];
    const migrant = role === null ? null : pick(draw, VMS);
    if (migrant !== null) await this.#place(migrant, from);
    // A host is fenced only for a VM that can fail over.
    const candidates = VMS.filter((vm) => vm !== migrant && canFailOver(vm));
    if (fault.endsWith('failover')) await this.#place(pick(draw, candidates), host);
    const residents = VMS.filter((vm) => vm !== migrant && this.guests.hostOf(vm) === host);
    if (migrant === null) {
      await this.#inject(fault, step, residents);
      return { story: '', exposed: residents };
    }
    let ending: string | null = null;
    void this.operator.migrate(migrant, to, true).then((story) => {
      ending = story;
    });
    await delay(step.share * this.operator.migrationMs(migrant));
    if (ending === null) this.operator.count('faults during a migration');
    await this.#inject(fault, step, residents);
    if (!this.#verdict.isFatal) await this.operator.recover();
    const isOver = (): string | null => ending ?? (this.#verdict.isFatal ? migrant.name : null);
    const story = await until(isOver, 'the migration returns', { withinMs: WITHIN_MS });
    return { story, exposed: [...residents, migrant] };
  }

  async #place(vm: Vm, host: string): Promise<void> {
    if (this.guests.hostOf(vm) === host) return;
    await this.operator.migrate(vm, host);
    await this.operator.awaitRunning([vm]);
  }

  /** systemd restarts what is killed. A host that goes down is left off. */
  async #inject(fault: Fault, step: Step, residents: readonly Vm[]): Promise<void> {
    const lab = this.#lab;
    const host = lab.host(step.host);
    switch (fault) {
      case 'agent kill':
      case 'libvirtd kill': {
        const killed = await host.kill(fault === 'agent kill' ? AGENT : LIBVIRTD);
        // An idle libvirtd exits by itself.
        return this.operator.count('processes killed', killed);
      }
      case 'link cut':
      case 'partition': {
        const peer = fault === 'link cut' ? step.peer : undefined;
        await lab.cut(host.name, peer);
        await delay(step.outageMs);
        return await lab.heal(host.name, peer);
      }
      case 'reboot':
        return await host.shutDown('reboot');
      case 'power cut':
        return await host.powerOff();
      case 'power cut until failover':
        await host.powerOff();
        return await this.#awaitFailover(host.name, residents);
      case 'partition until failover':
        await lab.cut(host.name);
        await this.#awaitFailover(host.name, residents);
        return await lab.heal(host.name);
    }
  }

  async #awaitFailover(host: string, residents: readonly Vm[]): Promise<void> {
    const vms = residents.filter(canFailOver);
    await this.operator.awaitRunning(vms, host, this.#fenceAfterMs + WITHIN_MS);
    if (!this.#verdict.isFatal) this.operator.count('VMs failed over', vms.length);
  }

  #agentPid(host: string): number | undefined {
    return this.#lab.host(host).pids(AGENT)[0];
  }
}
