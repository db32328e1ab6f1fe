/** What the procedures for libvirt's domains know and do besides what every VM procedure does. */

import type {
  DepartedDomain,
  DomainSpec,
  LocalDomain,
  ReportedDomain,
} from '../../../ports/domains.ts';
import type { Guarded } from '../../../ports/lease.ts';
import type { DomainId } from '../../../ports/libvirt/daemon.ts';
import type { VmHistory } from '../../../ports/ownership/history.ts';

export interface LoggedDomain {
  readonly spec: DomainSpec;
  readonly autostart: boolean;
}

/** Keeps `libvirt.adopt` from taking back a domain that an operator has taken out of the cluster. */
export interface DomainExemption {
  /** Null for any name. A VM that was undefined may come back under another, as after a rename. */
  readonly name: string | null;
}

export interface DomainKnowledge {
  readonly hasLibvirt: () => boolean;
  readonly get: (vm: string) => LoggedDomain | null;
  /** The VM that has this UUID, or null. */
  readonly vmOfUuid: (uuid: string) => string | null;
  /** The host that has lately begun to adopt a domain of this UUID, or null. */
  readonly adoptingHostOf: (uuid: string) => string | null;
  /** The hook guards this UUID, whose adoption a forced recovery may have lost. */
  readonly mayBeLost: (uuid: string) => boolean;
  /** This agent has asked libvirt to start the domain, and waits for the answer. */
  readonly isStarting: (vm: string) => boolean;
  /** The epoch under which this host let libvirt start the domain, if no agent awaits the result. */
  readonly abandonedLaunchEpoch: (vm: string) => number | null;
  /** False if the domain has no QEMU here right now, even if libvirt lists it as active. */
  readonly mayHaveQemu: (vm: string) => boolean;
  /** This host runs a VM of that name which is no domain. */
  readonly isOtherKindRunning: (vm: string) => boolean;
  readonly reportOf: (host: string) => readonly ReportedDomain[];
  /** The host's domains, if it has listed them at its shutdown and has not started since. */
  readonly departureReportOf: (host: string) => readonly DepartedDomain[] | null;
  readonly exemptionOf: (uuid: string) => DomainExemption | null;
}

export type DomainAction =
  /** Reads the domain from this host's libvirt. Answered by `domainRead`. */
  | { readonly type: 'readDomain' }
  /** Looks for the domain under any name. Answered by `domainFound`. */
  | { readonly type: 'findDomain'; readonly uuid: string }
  /** Gives this host's libvirt what it lacks of the mirror. */
  | { readonly type: 'installDomain' }
  | { readonly type: 'markDomainDeleted' }
  | { readonly type: 'renameDomain'; readonly from: string; readonly to: string }
  /** Removes the definition of a deleted domain, and keeps its XML on this host. */
  | { readonly type: 'forgetDeletedDomain' }
  /** Keeps the XML of the log's definition on this host. */
  | { readonly type: 'keepDomainDefinition' }
  | { readonly type: 'requireSettledDomain' }
  | ({ readonly type: 'exemptDomain'; readonly uuid: string } & DomainExemption & Guarded)
  | { readonly type: 'defineDomain'; readonly xml: string }
  | { readonly type: 'undefineDomain'; readonly spec: DomainSpec }
  | { readonly type: 'setAutostart'; readonly autostart: boolean }
  /** Writes the definition to the log. */
  | { readonly type: 'putDomain'; readonly domain: LoggedDomain }
  /** Writes the definition's shared disks to this host's record of the running domain. */
  | { readonly type: 'recordSharedDisks'; readonly spec: DomainSpec }
  /** Makes this host's hook ask about the UUID. */
  | { readonly type: 'guardDomain'; readonly uuid: string; readonly adopter: string }
  /** Registers this host as the owner of the running domain, and manages it. */
  | { readonly type: 'attachDomain'; readonly sharedDisks: readonly string[] }
  | ExpectDomainAction
  | { readonly type: 'releaseGuest' };

/** Registers this host as the owner, and completes. The domain is managed once it has started. */
export interface ExpectDomainAction {
  readonly type: 'expectDomain';
  /** As in `BootAction`. */
  readonly isCancellableByStop: boolean;
}

export type DomainReadResult =
  | { readonly type: 'domainRead'; readonly domain: LocalDomain | null }
  | { readonly type: 'domainFound'; readonly name: string | null };

/**
 * A domain's home is the host where it last ran. That host's libvirt has the current definition,
 * and its disks the local files. Null if the log cannot tell.
 */
export function homeHostOf({ host, epoch }: DomainSpec, history: VmHistory | null): string | null {
  if (history === null || history.lastEpoch <= epoch) return host;
  const { migratedFrom, ranEpoch, lastEpoch, lastOwner } = history;
  if (migratedFrom !== null || ranEpoch === lastEpoch) return lastOwner;
  // The last owner only claimed the VM, or failed to start it.
  if (ranEpoch <= epoch) return host;
  // Its last run was too short for the definition to follow, but a local disk tells where that was.
  const local = history.images.find((image) => image.drive !== null && image.host !== null);
  return history.unreportedOn === null ? (local?.host ?? null) : null;
}

export function isExempt({ name, uuid }: DomainId, domains: DomainKnowledge): boolean {
  const exemption = domains.exemptionOf(uuid);
  return exemption !== null && (exemption.name ?? name) === name;
}

/** The domain's own declarations, and the directories that `storage.shared` has now. */
export function sharedDisksWithSetting(
  { sharedDisks, sharedBySetting = [] }: SharedDisks,
  directories: readonly string[],
): SharedDisks {
  const own = sharedDisks.filter((path) => !sharedBySetting.includes(path));
  const added = directories.filter((path) => !own.includes(path));
  return { sharedDisks: [...own, ...added], sharedBySetting: added.length > 0 ? added : undefined };
}

type SharedDisks = Pick<DomainSpec, 'sharedDisks' | 'sharedBySetting'>;
