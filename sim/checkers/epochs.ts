/**
 * Checks that all hosts agree on the owner in each epoch of a VM, and that no host sees an epoch
 * decrease.
 */
import type { VmOwnership } from '../../src/ports/ownership/types.ts';
import type { Finding } from '../world/violation.ts';

export class Epochs {
  readonly #owners = new Map<string, string>();
  readonly #newest = new Map<string, number>();
  #finding: Finding | null = null;

  check(): Finding | null {
    return this.#finding;
  }

  /**
   * Call in the order in which the host learns of the changes. `boot` names one boot of one host.
   */
  changed(boot: string, vm: string, now: VmOwnership | null): void {
    if (now === null) return;
    const { owner, epoch } = now;
    const key = `${vm}@${epoch}`;
    const known = this.#owners.get(key);
    if (known === undefined) this.#owners.set(key, owner);
    else if (known !== owner) {
      this.#finding ??= { message: `epoch ${epoch} of ${vm} belongs to ${known} and to ${owner}` };
    }
    const seen = `${boot} ${vm}`;
    const newest = this.#newest.get(seen) ?? 0;
    if (epoch < newest) {
      this.#finding ??= { message: `${boot} saw ${vm} go from epoch ${newest} to ${epoch}` };
    }
    this.#newest.set(seen, Math.max(newest, epoch));
  }
}
