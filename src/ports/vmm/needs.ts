/** What a VM needs of the host that runs it. Each driver reads these from its own kind of definition. */
import type { Completion } from '../../util/errors.ts';

export interface FileNeed {
  readonly kind: 'file';
  readonly path: string;
  readonly use: 'disk' | 'disc' | 'file' | 'directory';
  /** The user, as a name or `UID:GID`, who must be able to write to it. */
  readonly writer?: string | undefined;
  /** The pid of a waiting QEMU. The path must still lead to a file that it has open. */
  readonly openInPid?: number | undefined;
}

export interface InterfaceNeed {
  readonly kind: 'bridge' | 'interface';
  readonly name: string;
  /** The tap of a waiting QEMU, which must still be connected. */
  readonly tap?: string | undefined;
}

export interface AddressNeed {
  readonly kind: 'address';
  /** Where the VM listens. Empty for every address. */
  readonly host: string;
  readonly ports: readonly number[];
}

/** What the operating system provides. */
export type HostNeed =
  | FileNeed
  | InterfaceNeed
  | AddressNeed
  | { readonly kind: 'user'; readonly name: string };

/** The emulator, architecture, machine type and accelerator of a domain. Null is libvirt's default. */
export type DomainPlatform = readonly (string | null)[];

/** What libvirt provides. */
export type LibvirtNeed =
  | { readonly kind: 'network' | 'pool' | 'filter' | 'securityModel'; readonly name: string }
  /** `name` is a UUID if `usage` is null. */
  | { readonly kind: 'secret'; readonly name: string; readonly usage: string | null }
  | { readonly kind: 'machine'; readonly platform: DomainPlatform }
  | { readonly kind: 'cpu'; readonly platform: DomainPlatform; readonly xml: string };

export type Need = HostNeed | LibvirtNeed;

export interface UnmetNeed {
  readonly need: Need;
  /** Such as "the bridge br7 is missing". */
  readonly problem: string;
  readonly hint: string;
  /** A hook of the site may still provide it as the VM starts. */
  readonly isUncertain?: boolean;
}

/** Changes nothing on the host. */
export type FindUnmetNeeds = (
  needs: readonly Need[],
  done: Completion<readonly UnmetNeed[]>,
) => void;

/** `check` is the dry run of a migration, also for a plan. `start` includes failover. */
export type NeedsCheckOccasion = 'check' | 'migration' | 'cutover' | 'start';
