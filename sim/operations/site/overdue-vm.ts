/** What a guard does to one VM from its deadline until it is renewed or lost. */
import type { StorageLink } from '../../hypervisor/disk/storage-link.ts';
import type { GuestProcess } from '../../hypervisor/guest-process.ts';
import { hasInactiveDisks } from '../../hypervisor/qemu/disk-locks.ts';
import type { World } from '../../world/world.ts';

/** What the VM needs of its guard. Times are fractions of the grace period, counted from now. */
export interface GuardPowers {
  readonly world: World;
  readonly link: StorageLink;
  /** False for storage such as Fibre Channel. */
  readonly canBlock: boolean;
  /** False once the guard has died. */
  isActive(): boolean;
  /** Never runs after a reset. */
  after(graces: number, run: () => void): void;
  /** Kills the process as a fault would, so that no agent is blamed. */
  kill(process: GuestProcess): void;
  reset(): void;
}

const HOLD_AT = 0.3;
const GIVE_UP_AT = 0.4;
const SECOND_DEADLINE_AT = 0.75;

export class OverdueVm {
  readonly #guard: GuardPowers;
  readonly #process: GuestProcess;
  #writes: 'unproven' | 'flushed' | 'held' = 'unproven';
  #isFrozen = false;
  #isPastSecondDeadline = false;
  #isLost = false;
  #hasEnded = false;

  /** Without `canFreeze` the VM is killed. */
  constructor(guard: GuardPowers, process: GuestProcess, canFreeze: boolean) {
    this.#guard = guard;
    this.#process = process;
    guard.world.sometimes('the guard froze a VM', canFreeze && process.isAlive);
    if (canFreeze) this.#setFrozen(true);
    else this.#kill();
    if (this.#needsStorage) guard.link.whenOpen(() => this.#act(() => this.#onFlushed()));
    else this.#onFlushed();
    guard.after(HOLD_AT, () => this.#act(() => this.#hold()));
    guard.after(GIVE_UP_AT, () => this.#act(() => this.#killIfUnproven()));
    guard.after(SECOND_DEADLINE_AT, () => {
      this.#isPastSecondDeadline = true;
      this.#act(() => this.#killIfItKeepsOthersOut());
    });
    guard.after(1, () => {
      if (this.#hasEnded || this.#writes !== 'unproven') return;
      guard.world.sometimes('a host reset, because its storage could not be blocked');
      guard.reset();
    });
  }

  get isFlushed(): boolean {
    return this.#writes === 'flushed';
  }

  get isFrozen(): boolean {
    return this.#isFrozen;
  }

  /** Thaws the VM, and lets its writes through. */
  release(): void {
    const { world, link } = this.#guard;
    world.sometimes('a frozen VM was thawed', this.#process.isAlive);
    world.sometimes('held writes were let through', this.#writes === 'held');
    const isDead = !this.#process.isAlive;
    world.sometimes("a dead VM's writes were let through", isDead && this.#writes === 'held');
    this.#hasEnded = true;
    this.#discardIfKilled();
    link.unblock(this);
    this.#setFrozen(false);
  }

  /** The agent has dropped the VM, and so answers for its end. */
  lose(): void {
    const { world, link } = this.#guard;
    this.#isFrozen = false;
    this.#isLost = true;
    this.#process.kill();
    this.#discardIfKilled();
    if (this.#writes !== 'held') return;
    if (this.#isCeph) return link.unblock(this);
    world.sometimes('a host reset, to discard held writes');
    this.#guard.after(0.5, () => this.#guard.reset());
  }

  get #needsStorage(): boolean {
    const { isAlive, block } = this.#process;
    return isAlive ? block.usesSharedVolume : this.#guard.link.writers.has(this.#process);
  }

  /** Its writes wait in its own sockets, and not in the host's page cache. */
  get #isCeph(): boolean {
    return this.#process.block.nodes.some(({ access }) => access.kind === 'ceph');
  }

  #act(run: () => void): void {
    if (!this.#hasEnded && this.#guard.isActive()) run();
  }

  #setFrozen(isFrozen: boolean): void {
    this.#isFrozen = isFrozen;
    this.#process.setFrozenByGuard(isFrozen);
  }

  #onFlushed(): void {
    this.#writes = 'flushed';
    this.#process.block.forgetCache();
    this.#killIfItKeepsOthersOut();
  }

  #hold(): void {
    const { canBlock, link } = this.#guard;
    if (this.#writes !== 'unproven' || this.#isLost || !canBlock) return;
    this.#writes = 'held';
    this.#process.block.forgetCache();
    link.block(this);
  }

  #killIfUnproven(): void {
    if (this.#writes === 'unproven') this.#kill();
  }

  #killIfItKeepsOthersOut(): void {
    const { isAlive, block } = this.#process;
    const holdsLocks = isAlive && block.usesSharedVolume && !hasInactiveDisks(this.#process);
    if (!this.#isPastSecondDeadline || !this.isFlushed || !holdsLocks) return;
    this.#guard.world.sometimes('a VM was killed at its second deadline');
    this.#kill();
  }

  #kill(): void {
    this.#guard.world.sometimes('the guard killed a VM', this.#process.isAlive);
    this.#isFrozen = false;
    this.#guard.kill(this.#process);
    this.#discardIfKilled();
  }

  #discardIfKilled(): void {
    if (this.#process.isAlive || !this.#isCeph) return;
    this.#guard.link.discardWritesOf(this.#process);
    if (this.#writes === 'unproven') this.#writes = 'flushed';
  }
}
