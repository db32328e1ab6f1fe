/** The terms of a move, from the operator's options, the guest's current description and the host's defaults. */
import type { MigrateOptions } from '../../api.ts';
import { ABILITIES, type GuestKind } from '../../ports/guest-kinds.ts';
import type { Guest, GuestDescription } from '../../ports/hypervisor.ts';
import type { MigrationTerms } from '../../protocols/migration/types.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import type { NodeActorOptions } from '../node/options.ts';

export const DEFAULT_MAX_DOWNTIME_MS = 300;

/** Gets the guest's current description for a move with these options. */
export function describeFor(
  guest: Guest,
  options: MigrateOptions,
  host: Pick<NodeActorOptions, 'allowPostcopy'>,
  done: Completion<GuestDescription>,
  mayGoDirect = (): boolean => true,
): void {
  if (guest.describe === undefined) return done(succeeded(guest.description));
  const { throttlePercentMax = 0 } = options;
  const mayPostcopy =
    options.verify !== 'strict' && (options.allowPostcopy ?? host.allowPostcopy ?? false);
  guest.describe(
    { ...options, mayThrottle: throttlePercentMax > 0, mayPostcopy, mayGoDirect },
    done,
  );
}

export function termsOf(
  name: Pick<MigrationTerms, 'migrationId' | 'transferId' | 'epoch'>,
  description: GuestDescription,
  options: MigrateOptions,
  host: Pick<NodeActorOptions, 'allowPostcopy' | 'resumeGraceMs'>,
): Outcome<MigrationTerms> {
  const { kind, memoryBytes, pageBytes, machine, launch, disks = [] } = description;
  const unfit = unfitForPostcopy(kind, options, disks.length > 0);
  // The host's default merely does not apply where post-copy cannot be had.
  if (unfit !== null && options.allowPostcopy === true) return failed(unfit);
  return succeeded({
    ...name,
    guestName: description.name,
    guestKind: kind,
    memoryBytes,
    pageBytes,
    machine,
    launchJson: JSON.stringify(launch),
    maxDowntimeMs: options.maxDowntimeMs ?? DEFAULT_MAX_DOWNTIME_MS,
    resumeGraceMs: host.resumeGraceMs,
    verify: options.verify ?? 'after',
    allowPostcopy: unfit === null && (options.allowPostcopy ?? host.allowPostcopy ?? false),
    ...(disks.length === 0 ? {} : { disks }),
  });
}

/** Memory and the used part of the disks: the most that a first round sends. */
export function bytesOf({ memoryBytes, disks = [] }: MigrationTerms): number {
  return disks.reduce((sum, { usedBytes }) => sum + usedBytes, memoryBytes);
}

/** The guest as its destination knows it. */
export function descriptionOf(terms: MigrationTerms): GuestDescription {
  return {
    kind: terms.guestKind,
    name: terms.guestName,
    memoryBytes: terms.memoryBytes,
    pageBytes: terms.pageBytes,
    machine: terms.machine,
    // Checked when the request was decoded.
    launch: JSON.parse(terms.launchJson) as GuestDescription['launch'],
    ...(terms.disks === undefined ? {} : { disks: terms.disks }),
  };
}

function unfitForPostcopy(
  kind: GuestKind,
  options: MigrateOptions,
  hasDisks: boolean,
): DwcpError | null {
  if (hasDisks) {
    const what = 'a guest whose disks move along cannot run before they are there';
    return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'Leave --allow-postcopy out, or put the disks on shared storage.',
    });
  }
  if (!ABILITIES[kind].postcopy) {
    return new DwcpError('ERR_DWCP_UNSUPPORTED', `a ${kind} guest cannot be moved by post-copy`, {
      hint: 'Leave --allow-postcopy out; only QEMU guests know it.',
    });
  }
  if (options.verify !== 'strict') return null;
  const what = 'a guest that runs before its memory came cannot be compared before it runs';
  return new DwcpError('ERR_DWCP_USAGE', what, {
    hint: 'Choose --allow-postcopy or --verify strict.',
  });
}
