/** libvirt on the hosts of a site with domains, and the faults that strike it. */

import type { VmSpec } from '../../../src/ports/vms.ts';
import type { SimAgents } from '../../agents/agents.ts';
import { idOf } from '../../hypervisor/libvirt/definition.ts';
import { type Client, isIncoming } from '../../hypervisor/libvirt/domain.ts';
import { LibvirtMachine } from '../../hypervisor/libvirt/host.ts';
import type { SimHost, World } from '../../world/world.ts';
import type { Journal } from '../journal.ts';
import type { CatalogVm } from './catalog.ts';
import type { Copies } from './copies.ts';

interface DomainSite {
  readonly world: World;
  readonly agents: SimAgents;
  readonly journal: Journal;
  readonly copies: Copies;
  readonly vms: readonly CatalogVm[];
  beginBoot(host: SimHost, vm: string, spec: VmSpec): boolean;
}

export class SiteLibvirt {
  /** The connections whose keeper a fault has killed. */
  readonly withoutKeeper: WeakSet<Client> = new WeakSet();
  readonly #site: DomainSite;
  readonly #machines: readonly LibvirtMachine[];

  constructor(site: DomainSite) {
    const { world, agents, journal, vms } = site;
    this.#site = site;
    this.#machines = world.hosts.map((host) => {
      const machine = new LibvirtMachine(agents.guests(host));
      const { daemon } = machine;
      daemon.onBoot = (xml) => {
        const vm = vms.find(({ name }) => name === idOf(xml).name);
        return vm !== undefined && site.beginBoot(host, vm.name, vm.spec);
      };
      daemon.onCall = (call) => journal.record('libvirtCall', host, { call });
      daemon.epochOf = (vm) => agents.node(host)?.ownership.get(vm)?.epoch ?? 0;
      return machine;
    });
  }

  on(host: SimHost): LibvirtMachine {
    return this.#machines[host.index] as LibvirtMachine;
  }

  /** Kills libvirtd. Its supervisor restarts it after `forUs`. */
  killDaemon(host: SimHost, forUs: number): void {
    const { daemon } = this.on(host);
    const { world } = this.#site;
    world.sometimes(
      'libvirtd died during a migration',
      daemon.domains.some(({ job }) => job !== null),
    );
    this.#blameFault(host);
    daemon.kill();
    world.schedule(world.nowUs + forUs, 'back', host.name, null, () => daemon.restart());
  }

  killKeepers(host: SimHost): void {
    const { keepers } = this.on(host);
    this.#site.world.sometimes('a keeper was killed', keepers.clientsByPid.size > 0);
    if (keepers.clientsByPid.size > 0) this.#blameFault(host);
    for (const client of keepers.clientsByPid.values()) this.withoutKeeper.add(client);
    keepers.killAll();
  }

  /** libvirtd kills a destination QEMU that has lost its job, and no agent can prevent that. */
  #blameFault(host: SimHost): void {
    const { domains } = this.on(host).daemon;
    for (const copy of this.#site.copies.on(host)) {
      const isWaiting = domains.some(({ qemu, job }) => qemu === copy.process && isIncoming(job));
      copy.isKilledFromOutside ||= isWaiting && !copy.process.runs;
    }
  }
}
