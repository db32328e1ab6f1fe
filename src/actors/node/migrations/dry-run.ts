/**
 * The source side of `migrate --check`. The VM and the destination run the checks of a real
 * migration, but nothing is proposed to the log and no memory is sent.
 */

import { z } from 'zod';
import type { dwcp } from '#wire';
import type { MigrateOptions } from '../../../api.ts';
import type { Guest, GuestDescription } from '../../../ports/hypervisor.ts';
import type { MoveCheck } from '../../../ports/migration.ts';
import { evenly, moveMs } from '../../../protocols/forecast/duration.ts';
import type { MigrationTerms } from '../../../protocols/migration/types.ts';
import { unholdable } from '../../../protocols/migration/unholdable.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../util/errors.ts';
import { checkSource } from '../../migration/handover.ts';
import { HeardRemarks } from '../../migration/heard-remarks.ts';
import { bytesOf, describeFor, termsOf } from '../../migration/terms.ts';
import { decodeMessage, encodeTerms, sessionPath } from '../../migration/wire.ts';
import type { NodeContext } from '../messages.ts';
import type { NodeActorOptions } from '../options.ts';
import { noMajority } from './admission.ts';
import type { InboxParts } from './inbox.ts';

/** Concurrent dry runs are limited because each one starts a process at its destination. */
export const DRY_RUNS_MAX = 16;
/**
 * The timeout of a dry run. It is shorter than the command line's timeout of 30 s. The size of the
 * VM does not matter, because the QEMU of a dry run allocates no RAM ahead.
 */
const ANSWER_WITHIN_US = 25_000_000;
const LINK_LOOK_US = 100_000;

const spaceSchema = z.object({ neededBytes: z.number().min(0), roomBytes: z.number().min(0) });
const reasonSchema = z.string().regex(/^[ -~]{1,200}$/);

interface DryRunCommand {
  readonly step: 'begin';
  readonly guestName: string;
  readonly options: MigrateOptions;
  /** The measured bandwidth of the link to the destination, or 0 if it is unknown. */
  readonly linkBytesPerSec: number;
  readonly done: Completion<MoveCheck>;
}

export type DryRunMessage = { readonly type: 'dryRun'; readonly id: string } & (
  | DryRunCommand
  | { readonly step: 'examined'; readonly outcome: Outcome<Examined> }
  | { readonly step: 'late' }
);

interface Examined {
  readonly terms: MigrationTerms;
  readonly dirtyBytesPerSec: number | null;
}

interface DryRun extends DryRunCommand {
  readonly id: string;
  readonly guest: Guest;
  examined: Examined | null;
}

export class DryRuns {
  readonly #host: NodeActorOptions;
  readonly #parts: Omit<InboxParts, 'dryRuns'>;
  readonly #runs = new Map<string, DryRun>();

  constructor(host: NodeActorOptions, parts: Omit<InboxParts, 'dryRuns'>) {
    this.#host = host;
    this.#parts = parts;
  }

  receive(message: DryRunMessage, context: NodeContext): void {
    const { id } = message;
    if (message.step === 'begin') return this.#begin(id, message, context);
    const run = this.#runs.get(id);
    if (run === undefined) return;
    if (message.step === 'late') return this.#end(run, failed(silence(run)), context);
    if (!message.outcome.ok) return this.#end(run, message.outcome, context);
    run.examined = message.outcome.value;
    const path = sessionPath(id);
    const envelope = { from: path, to: path, checkRequest: encodeTerms(run.examined.terms) };
    context.effect(() => this.#parts.links.send(run.options.to, envelope));
  }

  replied(peer: string, id: string, envelope: dwcp.IEnvelope, context: NodeContext): void {
    const run = this.#runs.get(id);
    if (run?.options.to !== peer || run.examined === null) return;
    const reply = decodeMessage(id, envelope);
    if (!reply.ok) return this.#end(run, reply, context);
    if (reply.value?.type !== 'prepareReply') return;
    const { outcome } = reply.value;
    if (!outcome.ok) return this.#end(run, outcome, context);
    // The destination's reply came over the control connection. Also fail if the separate
    // connections that carry memory have a problem, such as a firewall that blocks their port.
    const trouble = this.#host.view.problems.get(peer);
    if (trouble !== undefined) return this.#end(run, failed(trouble), context);
    const remarks = new HeardRemarks(run.examined.terms.launchJson, peer);
    remarks.hear(envelope);
    const { refusal, warnings, notes } = remarks;
    if (refusal !== null) return this.#end(run, failed(refusal), context);
    const wouldWait = outcome.value['isFull'] === true || this.#parts.admission.isFull();
    const diskSpace = spaceSchema.safeParse(outcome.value['diskSpace']).data;
    const told = {
      wouldWait,
      warnings: [...warnings, ...(run.guest.handover?.warnings ?? [])],
      ...(diskSpace && { diskSpace }),
      ...(notes.length > 0 && { notes }),
    };
    const theirReason = reasonSchema.safeParse(outcome.value['streamReason']).data ?? null;
    if (theirReason !== null && run.options.hold) {
      const why = [theirReason, ...notes].join('; ');
      return this.#end(run, failed(unholdable(run.guestName, why)), context);
    }
    const found = this.#found(run, run.examined, theirReason);
    if (found.memory === 'direct')
      told.warnings.push(...scanWarnings(run.guest, run.examined.terms));
    this.#end(run, succeeded({ ...found, ...told }), context);
  }

  #begin(id: string, command: DryRunCommand, context: NodeContext): void {
    const { guestName, done } = command;
    if (this.#host.awaitsLink?.(command.options.to) === true) {
      const againUs = context.nowUs() + LINK_LOOK_US;
      return context.setTimer(`dry-run-${id}`, againUs, { ...command, type: 'dryRun', id });
    }
    const guest = this.#parts.guests.get(guestName)?.guest;
    const refusal = this.#refusal(command);
    if (guest === undefined || refusal !== null) {
      const error = refusal ?? this.#parts.admission.notManaged(guestName);
      return context.effect(() => done(failed(error)));
    }
    const run = { ...command, id, guest, examined: null };
    this.#runs.set(id, run);
    const lateUs = context.nowUs() + ANSWER_WITHIN_US;
    context.setTimer(`dry-run-${id}`, lateUs, { type: 'dryRun', id, step: 'late' });
    const examined = context.completion<Examined>((outcome) => {
      return { type: 'dryRun', id, step: 'examined', outcome };
    });
    context.effect(() => examine(run, this.#host, examined));
  }

  #refusal({ guestName, options }: DryRunCommand): DwcpError | null {
    if (this.#runs.size >= DRY_RUNS_MAX) return tooManyDryRuns(this.#host.id);
    const refusal = this.#parts.admission.refusalToSend(guestName, options.to);
    const { leader, problem } = this.#host.ownership.group();
    if (refusal !== null) return refusal;
    if (leader === null && problem !== null) return noMajority(guestName, problem);
    return this.#refusalByLog(guestName);
  }

  /**
   * The error with which the log would refuse the migration's `prepare` entry, judging by the state
   * applied on this host.
   */
  #refusalByLog(guestName: string): DwcpError | null {
    const { id, ownership } = this.#host;
    const { owner = id, migration = null } = ownership.get(guestName) ?? {};
    const hint = 'See the owner and migration of each VM with: dwcp status';
    if (owner !== id) {
      return new DwcpError(
        'ERR_DWCP_NOT_OWNER',
        `this host cannot migrate the VM: "${owner}" owns "${guestName}"`,
        { hint },
      );
    }
    if (migration === null) return null;
    const what = `"${guestName}" is already in migration ${migration.migrationId}`;
    return new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint });
  }

  #found(
    run: DryRun,
    { terms, dirtyBytesPerSec }: Examined,
    theirReason: string | null,
  ): Omit<MoveCheck, 'wouldWait' | 'warnings'> {
    const { id: from, view, migrationBandwidth } = this.#host;
    const { to, maxBandwidth = migrationBandwidth } = run.options;
    const rates = [run.linkBytesPerSec, maxBandwidth, view.bandwidth.get(to)];
    const known = rates.flatMap((rate) => (rate ? [rate] : []));
    const bytesPerSec = known.length === 0 ? null : Math.min(...known);
    const { guestName: guest, memoryBytes, maxDowntimeMs, disks = [] } = terms;
    const bytes = bytesOf(terms);
    const dirtied = evenly(dirtyBytesPerSec ?? 0, memoryBytes);
    const needsStream = run.guest.memory && terms.allowPostcopy;
    const memoryReason = run.guest.memory?.reason ?? (needsStream ? NEEDS_STREAM : theirReason);
    return {
      guest,
      from,
      to,
      memory: memoryReason === null ? 'direct' : 'stream',
      memoryReason,
      disks,
      totalBytes: bytes,
      bytesPerSec,
      dirtyBytesPerSec,
      totalMs: moveMs({ bytes, bytesPerSec: bytesPerSec ?? 0, dirtied, maxDowntimeMs }),
    };
  }

  #end({ id, done }: DryRun, outcome: Outcome<MoveCheck>, context: NodeContext): void {
    this.#runs.delete(id);
    context.cancelTimer(`dry-run-${id}`);
    context.effect(() => done(outcome));
  }
}

const NEEDS_STREAM = "post-copy needs QEMU's migration stream";

function scanWarnings(guest: Guest, { maxDowntimeMs }: MigrationTerms): readonly string[] {
  const scanMs = guest.lastScanMs?.() ?? 0;
  if (scanMs <= maxDowntimeMs) return [];
  return [
    `the last dirty page scan alone takes about ${scanMs} ms, which would be added to the downtime limit of ${maxDowntimeMs} ms`,
  ];
}

function examine(
  { id, guest, options }: DryRun,
  host: NodeActorOptions,
  done: Completion<Examined>,
): void {
  const checkDescribed: Completion<GuestDescription> = (described) => {
    if (!described.ok) return done(described);
    const terms = termsOf(
      { migrationId: id, transferId: 0, epoch: 0 },
      described.value,
      options,
      host,
    );
    if (!terms.ok) return done(terms);
    checkSource(guest, terms.value, (checked) => {
      if (!checked.ok) return done(checked);
      dirtyRateOf(guest, (dirtyBytesPerSec) =>
        done(succeeded({ terms: terms.value, dirtyBytesPerSec })),
      );
    });
  };
  describeFor(guest, options, host, checkDescribed, () => host.view.flags.isOn('direct-memory'));
}

function dirtyRateOf(guest: Guest, then: (bytesPerSec: number | null) => void): void {
  if (guest.dirtyRate !== undefined)
    return guest.dirtyRate((rate) => then(rate.ok ? rate.value : null));
  guest.workload((report) => then(report.ok ? (report.value?.dirtyBytesPerSec ?? null) : null));
}

function silence({ guestName, options, examined }: DryRun): DwcpError {
  const [who, hint] =
    examined === null
      ? [guestName, 'See the state of the VM with: dwcp vm list']
      : [
          options.to,
          'Its agent may be busy, or too old to support --check. The migration itself may still work.',
        ];
  return new DwcpError(
    'ERR_DWCP_TIMEOUT',
    `"${who}" did not answer the check (migrate --check) in time`,
    { hint },
  );
}

export function tooManyDryRuns(host: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LIMIT',
    `"${host}" is already checking ${DRY_RUNS_MAX} migrations (migrate --check), which is the most that it checks at once`,
    {
      hint: 'Try again in a few seconds.',
    },
  );
}
