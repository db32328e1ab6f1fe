/** One world of scenario `operations`: a site, its operators, the saboteur and the checkers. */

import { type SiteChecks, watchSite } from '../checkers/operations/watch.ts';
import { storageOf } from '../hypervisor/disk/storage.ts';
import type { Fault } from '../world/fault-plan.ts';
import type { SimHost, World } from '../world/world.ts';
import { wrapUp } from './ending/wrap-up.ts';
import type { Feature } from './features.ts';
import { sabotageLibvirt } from './libvirt-saboteur.ts';
import { Operator } from './operator/operator.ts';
import { perform, type Script } from './operator/script.ts';
import { countFeatures } from './probes.ts';
import { Saboteur } from './saboteur.ts';
import type { CatalogVm } from './site/catalog.ts';
import { SECOND_US, Site } from './site/site.ts';
import { drawTask } from './tasks/choice.ts';
import { takeBackups } from './tasks/directories.ts';
import { endHolds } from './tasks/holds.ts';
import { protectVms } from './tasks/leases.ts';
import { bringUp } from './tasks/recovery.ts';
import { install } from './tasks/vms.ts';

export class OperationsRun {
  readonly site: Site;
  readonly checks: SiteChecks;
  /** The host that ran the latest command. Aimed faults hit this host. */
  focus: SimHost | null = null;
  /** Why the site cannot be expected to recover. */
  excuse: string | null = null;
  #phase: 'installing' | 'operating' | 'wrappingUp' | 'over' = 'installing';
  /** The operators whose task alters the cluster. */
  readonly #operatorsAlteringCluster = new Set<Operator>();
  #tasksBegun = 0;
  #isHealed = false;

  constructor(world: World, features: ReadonlySet<Feature>) {
    const site = new Site(world, features);
    this.site = site;
    this.checks = watchSite(site);
    countFeatures(site);
    if (features.has('sabotage')) new Saboteur(site, (vm) => this.beginTask(vm, () => {}));
    if (features.has('domains')) sabotageLibvirt(site);
    site.journal.on('asked', (host) => {
      this.focus = host;
    });
    for (const kind of ['reset', 'guest-kill', 'power-loss'] as const) {
      world.faultHandlers.set(kind, (fault) => this.#apply(fault));
    }
    perform(world, this.#install(new Operator(site, 'installer')), () => {});
  }

  /** `done` gets the name of the task. Without `vm` the operator picks one. */
  beginTask(vm: string | null, done: (name: string) => void): void {
    const { site } = this;
    if (this.#phase !== 'operating' || site.isBootstrappedTwice) return done('nothing');
    this.#tasksBegun += 1;
    const op = new Operator(site, `${this.#tasksBegun}`);
    const subject = site.vms.find(({ name }) => name === vm) ?? (op.pick(site.vms) as CatalogVm);
    const { name, run, altersCluster } = drawTask(op);
    if (name === 'disaster' && this.#operatorsAlteringCluster.size > 0) return done('nothing');
    if (altersCluster) this.#operatorsAlteringCluster.add(op);
    const finish = (): void => {
      this.#operatorsAlteringCluster.delete(op);
      if (site.scriptEndsAtHealing.delete(end)) done(name);
    };
    const stop = perform(site.world, run(op, subject), finish);
    const end = (): void => {
      stop();
      finish();
    };
    site.scriptEndsAtHealing.add(end);
  }

  /** The first call, which follows the healing, begins the wrap-up. */
  hasRecovered(): boolean {
    if (!this.#isHealed) this.#heal();
    return this.#phase === 'over' && this.excuse === null;
  }

  *#install(op: Operator): Script {
    const { site } = this;
    for (const vm of site.vms) yield* install(op, vm);
    if (site.features.has('lostDirectories')) yield* takeBackups(op);
    for (const { name } of site.vms) yield* bringUp(op, name);
    if (site.protection !== null) yield* protectVms(op);
    this.#phase = 'operating';
    site.isCalm = this.#isHealed;
  }

  #heal(): void {
    const { site } = this;
    this.#isHealed = true;
    site.isCalm = true;
    site.failingRecords.clear();
    for (const end of [...site.scriptEndsAtHealing]) end();
    for (const machine of site.machines) machine.endOutageEarly();
    for (const host of site.world.hosts) storageOf(host).hangs.end();
    if (site.features.has('holds'))
      perform(site.world, endHolds(new Operator(site, 'holds')), () => {});
    perform(site.world, this.#wrapUp(new Operator(site, 'last')), () => {});
  }

  *#wrapUp(op: Operator): Script {
    const { site } = this;
    while (this.#phase === 'installing') yield* op.sleep(1);
    this.#phase = 'wrappingUp';
    // An agent whose disk failed is restarted, as its errors ask.
    for (const host of site.agents.hostsWithDiskErrors) site.machine(host).stopAgent(0);
    this.excuse = yield* wrapUp(op, this.checks);
    this.#phase = 'over';
    // Power all hosts off, so that the rest of the run costs no events.
    if (this.excuse === null) return;
    for (const machine of site.machines) machine.powerOff(3_600 * SECOND_US, true);
  }

  #apply(fault: Fault): boolean {
    const { world, agents, copies } = this.site;
    if (fault.kind === 'reset') {
      const [from, to] = [world.hostAt(fault.from), world.hostAt(fault.to)];
      agents.tcp.reset(from, to, { both: [from, to], from: [from], to: [to] }[fault.told]);
      return from !== to;
    }
    if (!('host' in fault)) return false;
    const host = world.hostAt(fault.host);
    if (fault.kind === 'power-loss') {
      this.site.machine(host).losePower();
      return true;
    }
    const living = copies.on(host);
    const copy = living[host.random('guest-kill').below(Math.max(1, living.length))];
    if (copy !== undefined) copies.kill(copy);
    return copy !== undefined;
  }
}
