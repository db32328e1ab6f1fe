/** What a site with protected VMs has besides: a guard on each host, and late answers from the log. */
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { storageOf } from '../../hypervisor/disk/storage.ts';
import { hasInactiveDisks } from '../../hypervisor/qemu/disk-locks.ts';
import type { SimHost } from '../../world/world.ts';
import type { Journal } from '../journal.ts';
import { type GuardSite, SimGuard } from './guard.ts';

/** Short ones, so that a run has time for several failovers. */
export const LEASES_MS: readonly number[] = [5_000, 7_000, 12_000];
const GRACES_MS = [500, 4_000, 8_000];
const BLOCKABLE_PERCENT = 80;
const LATE_RENEWAL_PERMYRIAD = 400;

export class SiteProtection {
  readonly leaseMs: number;
  readonly graceMs: number;
  /** Whether a guard can block its host's traffic to the shared volume. */
  readonly canBlock: boolean;
  /** The next renewal of each of these hosts is answered this late. */
  readonly lateRenewalUsByHost: Map<SimHost, number> = new Map();
  /** The claims of each of these hosts reach the log no sooner than this. */
  readonly heldClaimsUntilUs: Map<SimHost, number> = new Map();
  readonly #site: GuardSite;
  readonly #guards: readonly SimGuard[];

  constructor(site: GuardSite, journal: Journal) {
    const random = site.world.random('protection');
    this.#site = site;
    this.leaseMs = LEASES_MS[random.below(LEASES_MS.length)] as number;
    this.graceMs = GRACES_MS[random.below(GRACES_MS.length)] as number;
    this.canBlock = random.below(100) < BLOCKABLE_PERCENT;
    this.#guards = site.world.hosts.map((host) => new SimGuard(site, host, this));
    journal.on('agentStarted', (host) => host.clock.setDrift(this.guardOf(host).driftPpm));
  }

  /** About how long after its last renewal a host loses its VMs. */
  get expirySeconds(): number {
    return (1.1 * (this.leaseMs + this.graceMs)) / 1000 + 2;
  }

  guardOf(host: SimHost): SimGuard {
    return this.#guards[host.index] as SimGuard;
  }

  /** Whether a frozen process on another host has a lock that keeps the VM from booting. */
  isLockedOut(host: SimHost, vm: string): boolean {
    const { copies, world } = this.#site;
    const isLocked = copies.of(vm).some(({ process }) => {
      if (process.simHost === host || !process.isFrozenByGuard) return false;
      if (!process.block.usesSharedVolume || hasInactiveDisks(process)) return false;
      const { haveLocksExpired } = storageOf(process.simHost).link;
      world.sometimes('a VM took over a lock that had expired', haveLocksExpired);
      return !haveLocksExpired;
    });
    world.sometimes('a boot was refused for the lock of a frozen VM', isLocked);
    return isLocked;
  }

  /** How long the host's command takes to leave for the log. */
  sendDelayUs(host: SimHost, { type }: OwnershipCommand): number {
    const untilUs = type === 'claim' ? (this.heldClaimsUntilUs.get(host) ?? 0) : 0;
    return Math.max(0, untilUs - this.#site.world.nowUs);
  }

  /** How long the host takes to hear that the log has applied its command. */
  answerDelayUs(host: SimHost, { type }: OwnershipCommand): number {
    if (type !== 'renew' || this.#site.isCalm) return 0;
    const lateUs = this.lateRenewalUsByHost.get(host);
    this.lateRenewalUsByHost.delete(host);
    const random = host.random('late renewals');
    return (
      lateUs ?? (random.chance(LATE_RENEWAL_PERMYRIAD) ? random.below(this.leaseMs * 1000) : 0)
    );
  }
}
