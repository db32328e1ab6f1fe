/** The features of one VM, from its start to its end. */
import type { Qmp } from '../../../src/hypervisors/vmm/qmp.ts';
import { untilEqual } from '../../util/until.ts';
import type { Host } from '../hosts.ts';
import { processesOf } from '../vm.ts';
import { featuresOf } from './deal.ts';
import type { Equipment, Feature, StartedVm, Vm } from './feature.ts';

export class Features {
  readonly args: string[] = [];
  readonly sharedDisks: string[] = [];
  readonly devices: string[] = [];
  readonly descriptors: number[] = [];
  hasLocalDisk = false;
  readonly #vm: Vm;
  readonly #all: readonly Feature[];

  constructor(vm: Omit<Vm, 'host'>) {
    this.#vm = { ...vm, host: vm.home };
    this.#all = featuresOf(vm.seed);
  }

  get names(): readonly string[] {
    return this.#all.map(({ name }) => name);
  }

  /** Prepares the first host, and fills in the public fields. */
  async equip(): Promise<void> {
    for (const feature of this.#all) this.#add(await feature.equip(this.#vm));
  }

  tune(qmp: Qmp): Promise<void> {
    return this.#each(this.#vm.home, qmp, true, (feature, vm) => feature.tune?.(vm));
  }

  check(host: Host, qmp: Qmp, isRunning: boolean): Promise<void> {
    return this.#each(host, qmp, isRunning, (feature, vm) => feature.check(vm));
  }

  /** Waits until the VM, which has ended, has left nothing on any host. */
  async areGone(): Promise<void> {
    for (const { name, leftovers = () => [] } of this.#all) {
      for (const host of this.#vm.hosts.all) {
        await untilEqual(() => leftovers({ ...this.#vm, host }), [], `${name} leaves ${host.id}`);
      }
    }
  }

  #add({ args, sharedDisks = [], devices = [], descriptor, hasLocalDisk }: Equipment): void {
    this.args.push(...args);
    this.sharedDisks.push(...sharedDisks);
    this.devices.push(...devices);
    if (descriptor !== undefined) this.descriptors.push(descriptor);
    if (hasLocalDisk) this.hasLocalDisk = true;
  }

  async #each(
    host: Host,
    qmp: Qmp,
    isRunning: boolean,
    work: (feature: Feature, vm: StartedVm) => unknown,
  ): Promise<void> {
    const [pid = 0] = processesOf(this.#vm.name);
    for (const feature of this.#all) {
      try {
        await work(feature, { ...this.#vm, host, qmp, pid, isRunning });
      } catch (cause) {
        throw new Error(`on ${host.id}, ${feature.name}: ${cause}`, { cause });
      }
    }
  }
}
