/** One host at a time makes the VMs match their records, and evens out the hosts. */
import { setTimeout as sleep } from 'node:timers/promises';
import { DwcpError, type DwcpNode, type Lease, type StoredDocument, type VmSpec } from 'dwcp';
import { type Vm, vms } from './records.js';

const ROUND_MS = 500;

export class Controller {
  readonly #node: DwcpNode;
  readonly #specOf: (memoryMib: number) => VmSpec;
  /** Every call carries the lease, so the cluster refuses it once another host has taken over. */
  readonly #guard: { ifHeld: Lease };
  /** The VMs that have a step under way. A slow one must not hold up the others. */
  readonly #busy = new Set<string>();

  constructor(node: DwcpNode, specOf: (memoryMib: number) => VmSpec, lease: Lease) {
    this.#node = node;
    this.#specOf = specOf;
    this.#guard = { ifHeld: lease };
  }

  async run(signal: AbortSignal): Promise<void> {
    for (; ; await sleep(ROUND_MS, null, { signal })) await this.#round().catch(leaveToNextRound);
  }

  async #round(): Promise<void> {
    // A step that ends during these reads may or may not show in them.
    const wasBusy = new Set(this.#busy);
    const [records, definitions] = await Promise.all([
      vms(this.#node).list(),
      this.#node.vms.list({ current: true }),
    ]);
    const defined = new Set(definitions.map(({ vm }) => vm));
    const owners = new Map(this.#node.owners().map(({ vm, owner }) => [vm, owner]));
    const idle = records.filter(({ name }) => !wasBusy.has(name));
    for (const record of idle) {
      const { name, value } = record;
      const [isDefined, owner] = [defined.has(name), owners.get(name)];
      this.#busy.add(name);
      const step =
        value.state === 'running'
          ? this.#turnOn(record, isDefined, owner)
          : this.#turnOff(record, isDefined, owner);
      void step.catch(leaveToNextRound).finally(() => this.#busy.delete(name));
    }
  }

  async #turnOn(record: StoredDocument<Vm>, isDefined: boolean, owner?: string): Promise<unknown> {
    const { name, value: vm } = record;
    if (!isDefined) await this.#node.vms.define(name, this.#specOf(vm.memoryMib), this.#guard);
    if (owner === undefined) return this.#node.vms.start(name, this.#guard);
    if (owner !== vm.host) return this.#update(record, { ...vm, host: owner });
    const to = this.#emptierHostFor(name);
    return to && this.#node.migrate(name, { to, ...this.#guard }).done;
  }

  /** A start that timed out may still happen, until the definition is gone. Only then is a VM off. */
  async #turnOff(record: StoredDocument<Vm>, isDefined: boolean, owner?: string): Promise<unknown> {
    const { name, value: vm } = record;
    if (owner !== undefined) return this.#node.vms.stop(name, { force: true, ...this.#guard });
    if (isDefined) return this.#node.vms.define(name, null, this.#guard);
    if (vm.state === 'deleting') return this.#update(record, null);
    return vm.state === 'stopping' && this.#update(record, { ...vm, state: 'stopped', host: null });
  }

  #update({ name, revision }: StoredDocument<Vm>, vm: Vm | null): Promise<unknown> {
    const write = vms(this.#node).write(name, vm, { ifRevision: revision });
    return this.#node.commit([write], this.#guard);
  }

  /** Only the first VM of the fullest host gets an answer, so that one migrates at a time. */
  #emptierHostFor(name: string): string | undefined {
    const hosts = this.#node
      .groupMembers()
      .filter(({ health, isDrained, isWitness }) => health === 'alive' && !isDrained && !isWitness)
      .sort((a, b) => a.vms.length - b.vms.length);
    const [emptiest, fullest] = [hosts[0], hosts.at(-1)];
    if (!emptiest || fullest?.vms[0] !== name) return undefined;
    return fullest.vms.length - emptiest.vms.length > 1 ? emptiest.host : undefined;
  }
}

/**
 * Runs on every host. A VM cannot be stopped while it migrates, which may take minutes. So its source
 * cancels that, whoever has asked for it.
 */
export async function cancelNeedlessMigrations(node: DwcpNode, signal: AbortSignal): Promise<void> {
  const round = async (): Promise<void> => {
    for (const { migrationId, guest, side, phase } of node.migrations()) {
      if (side !== 'source' || (phase !== 'preflight' && phase !== 'precopy')) continue;
      const record = await vms(node).get(guest);
      if (record && record.value.state !== 'running') await node.cancel(migrationId);
    }
  };
  for (; ; await sleep(ROUND_MS, null, { signal })) await round().catch(leaveToNextRound);
}

/** A failed call proves nothing about its VM, so the next round looks again. */
function leaveToNextRound(error: unknown): void {
  if (!(error instanceof DwcpError)) throw error;
}
