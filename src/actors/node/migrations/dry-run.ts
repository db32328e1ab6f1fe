/**
 * The source side of `migrate --check`. The VM and the destination run the checks of a real
 * migration, but nothing is proposed to the log and no memory is sent.
 */

import type { dwcp } from '#wire';
import type { Guest, WorkloadReport } from '../../../ports/hypervisor.ts';
import type { MoveCheck } from '../../../ports/migration.ts';
import { estimateMigrationMs, steadyDirtyModel } from '../../../protocols/forecast/duration.ts';
import { cannotHoldMigrationError } from '../../../protocols/migration/unholdable.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { call, runStepsWithoutClock, type Steps, tryCall } from '../../../util/steps.ts';
import {
  buildMigrationParameters,
  describeForMigration,
  firstRoundBytesOf,
} from '../../migration/parameters.ts';
import { ReceivedWarnings } from '../../migration/received-warnings.ts';
import { preflightGuestAndStorage } from '../../migration/storage-handover.ts';
import { encodeParameters, sessionPath } from '../../migration/wire.ts';
import { decodeMessage } from '../../migration/wire-decode.ts';
import { networkPathNotes } from '../../view/view.ts';
import type { GuestTable } from '../guests.ts';
import type { LinkTable } from '../links.ts';
import type { DryRunCommand, DryRunMessage, NodeContext, SourceCheckResult } from '../messages.ts';
import type { NodeActorOptions } from '../options.ts';
import { type MigrationAdmission, noQuorumError } from './admission.ts';

/** Concurrent dry runs are limited because each one starts a process at its destination. */
export const DRY_RUNS_MAX = 16;
/**
 * The timeout of a dry run. It is shorter than the command line's timeout of 30 s. The size of the
 * VM does not matter, because the QEMU of a dry run allocates no RAM ahead.
 */
const DRY_RUN_TIMEOUT_US = 25_000_000;
const LINK_POLL_US = 100_000;

interface DryRun extends DryRunCommand {
  readonly id: string;
  sourceCheck: SourceCheckResult | null;
}

interface DryRunDependencies {
  readonly guests: GuestTable;
  readonly links: LinkTable;
  readonly admission: MigrationAdmission;
}

export class DryRuns {
  readonly #nodeOptions: NodeActorOptions;
  readonly #dependencies: DryRunDependencies;
  readonly #runs = new Map<string, DryRun>();

  constructor(host: NodeActorOptions, dependencies: DryRunDependencies) {
    this.#nodeOptions = host;
    this.#dependencies = dependencies;
  }

  receive(message: DryRunMessage, context: NodeContext): void {
    const { id } = message;
    if (message.step === 'begin') return this.#begin(id, message, context);
    const run = this.#runs.get(id);
    if (run === undefined) return;
    if (message.step === 'late') return this.#end(run, failed(dryRunTimeoutError(run)), context);
    if (!message.outcome.ok) return this.#end(run, message.outcome, context);
    run.sourceCheck = message.outcome.value;
    const path = sessionPath(id);
    const envelope = {
      from: path,
      to: path,
      checkRequest: encodeParameters(run.sourceCheck.parameters),
    };
    context.effect(() => this.#dependencies.links.send(run.options.to, envelope));
  }

  onReply(peer: string, id: string, envelope: dwcp.Envelope, context: NodeContext): void {
    const run = this.#runs.get(id);
    if (run?.options.to !== peer || run.sourceCheck === null) return;
    const reply = decodeMessage(id, envelope);
    if (!reply.ok) return this.#end(run, reply, context);
    if (reply.value?.type !== 'prepareReply') return;
    const { outcome } = reply.value;
    if (!outcome.ok) return this.#end(run, outcome, context);
    // The destination's reply came over the control connection. Also fail if the separate
    // connections that carry memory have a problem, such as a firewall that blocks their port.
    const linkProblem = this.#nodeOptions.view.linkProblemByPeer.get(peer);
    if (linkProblem !== undefined) return this.#end(run, failed(linkProblem), context);
    const receivedWarnings = new ReceivedWarnings(run.sourceCheck.parameters.launch);
    receivedWarnings.receiveReport(envelope);
    const { warnings, notes } = receivedWarnings;
    const allNotes = [...networkPathNotes(this.#nodeOptions.view, peer), ...notes];
    const { isFull = false, diskSpace, streamReason = null } = outcome.value;
    const wouldWait = isFull || this.#dependencies.admission.isFull();
    const advisories = {
      wouldWait,
      warnings: [...warnings, ...(run.sourceCheck.guest.handover?.warnings ?? [])],
      ...(diskSpace && { diskSpace }),
      ...(allNotes.length > 0 && { notes: allNotes }),
    };
    if (streamReason !== null && run.options.hold) {
      const why = [streamReason, ...notes].join('; ');
      return this.#end(run, failed(cannotHoldMigrationError(run.guestName, why)), context);
    }
    const estimate = this.#buildResult(run, run.sourceCheck, streamReason);
    if (estimate.memory === 'direct')
      advisories.warnings.push(...slowDirtyScanWarnings(run.sourceCheck));
    this.#end(run, succeeded({ ...estimate, ...advisories }), context);
  }

  #begin(id: string, command: DryRunCommand, context: NodeContext): void {
    const { guestName, done } = command;
    if (this.#nodeOptions.requestLinkIfDown?.(command.options.to) === true) {
      const retryAtUs = context.nowUs() + LINK_POLL_US;
      return context.setTimer(`dry-run-${id}`, retryAtUs, { ...command, type: 'dryRun', id });
    }
    const refusal = this.#refusal(command);
    if (refusal !== null) return context.effect(() => done(failed(refusal)));
    const guest = this.#dependencies.guests.get(guestName)?.guest;
    const run = { ...command, id, sourceCheck: null };
    this.#runs.set(id, run);
    const deadlineUs = context.nowUs() + DRY_RUN_TIMEOUT_US;
    context.setTimer(`dry-run-${id}`, deadlineUs, { type: 'dryRun', id, step: 'late' });
    const onSourceChecked = context.completion<SourceCheckResult>((outcome) => {
      return { type: 'dryRun', id, step: 'examined', outcome };
    });
    context.effect(() =>
      this.#dependencies.admission.ifRulesAllow(run, onSourceChecked, (checked) =>
        runStepsWithoutClock(checkSourceVm(run, guest, this.#nodeOptions), checked),
      ),
    );
  }

  #refusal(command: DryRunCommand): DwcpError | null {
    const { guestName } = command;
    if (this.#runs.size >= DRY_RUNS_MAX) return tooManyDryRunsError(this.#nodeOptions.id);
    const refusal = this.#dependencies.admission.refusalToSend(command);
    const { leader, problem } = this.#nodeOptions.ownership.group();
    if (refusal !== null) return refusal;
    if (leader === null && problem !== null) return noQuorumError(guestName, problem);
    return this.#predictedPrepareRefusal(guestName);
  }

  /**
   * The error with which the log would refuse the migration's `prepare` entry, judging by the state
   * applied on this host.
   */
  #predictedPrepareRefusal(guestName: string): DwcpError | null {
    const { id, ownership } = this.#nodeOptions;
    const { owner = id, migration = null } = ownership.get(guestName) ?? {};
    const hint = 'See the owner and migration of each VM with: dwcp vm list --all';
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

  #buildResult(
    run: DryRun,
    { guest: { vmm, stopped }, parameters, dirtyBytesPerSec }: SourceCheckResult,
    destinationQemuStreamReason: string | null,
  ): Omit<MoveCheck, 'wouldWait' | 'warnings'> {
    const { id: from, view } = this.#nodeOptions;
    const { to, maxBandwidth = view.settings()['migrations.maxBandwidth'] } = run.options;
    const rates = [run.linkBytesPerSec, maxBandwidth, view.bandwidthLimitByPeer.get(to)];
    const knownRates = rates.flatMap((rate) => (rate ? [rate] : []));
    const bytesPerSec = knownRates.length === 0 ? null : Math.min(...knownRates);
    const { guestName: guest, memoryBytes, maxDowntimeMs, disks = [] } = parameters;
    const bytes = firstRoundBytesOf(parameters);
    const dirtyModel = steadyDirtyModel(dirtyBytesPerSec ?? 0, memoryBytes);
    const memory = vmm?.memory;
    const needsQemuStream = memory && parameters.allowPostcopy;
    const memoryReason =
      memory?.reason ??
      (needsQemuStream ? POSTCOPY_QEMU_STREAM_REASON : destinationQemuStreamReason);
    return {
      guest,
      from,
      to,
      memory: memoryReason === null ? 'direct' : 'stream',
      memoryReason,
      ...(stopped && { isStopped: true }),
      disks,
      totalBytes: bytes,
      bytesPerSec,
      dirtyBytesPerSec,
      totalMs: estimateMigrationMs({
        bytes,
        bytesPerSec: bytesPerSec ?? 0,
        dirtiedBytesAfter: dirtyModel,
        maxDowntimeMs,
      }),
    };
  }

  #end({ id, done }: DryRun, outcome: Outcome<MoveCheck>, context: NodeContext): void {
    this.#runs.delete(id);
    context.cancelTimer(`dry-run-${id}`);
    context.effect(() => done(outcome));
  }
}

const POSTCOPY_QEMU_STREAM_REASON = "post-copy needs QEMU's migration stream";

function slowDirtyScanWarnings({ guest, parameters }: SourceCheckResult): readonly string[] {
  const { maxDowntimeMs } = parameters;
  const scanMs = guest.vmm?.lastScanMs() ?? 0;
  if (scanMs <= maxDowntimeMs) return [];
  return [
    `the last dirty page scan alone takes about ${scanMs} ms, which would be added to the downtime limit of ${maxDowntimeMs} ms`,
  ];
}

function* checkSourceVm(
  { id, guestName, options, skipsDirtyRate }: DryRun,
  managed: Guest | undefined,
  host: NodeActorOptions,
): Steps<SourceCheckResult> {
  const guest = managed ?? (host.stoppedVms && (yield* host.stoppedVms.inspect(guestName)));
  assert(guest !== undefined, 'any other VM was refused');
  const request = { ...options, mayGoDirect: () => host.view.flags.isOn('direct-memory') };
  const description = yield* describeForMigration(guest, request, host);
  const name = { migrationId: id, transferId: 0, epoch: 0 };
  const parameters = buildMigrationParameters(name, description, options, host.view.settings());
  if (!parameters.ok) throw parameters.error;
  yield* call((done) => preflightGuestAndStorage(guest, parameters.value, done));
  const dirtyBytesPerSec = skipsDirtyRate ? null : yield* dirtyRateOf(guest);
  return { guest, parameters: parameters.value, dirtyBytesPerSec };
}

function* dirtyRateOf(guest: Guest): Steps<number | null> {
  const { vmm } = guest;
  if (vmm) {
    const rate = yield* tryCall<number>((done) => vmm.dirtyRate(done));
    return rate.ok ? rate.value : null;
  }
  const report = yield* tryCall<WorkloadReport | null>((done) => guest.workload(done));
  return report.ok ? (report.value?.dirtyBytesPerSec ?? null) : null;
}

function dryRunTimeoutError({ guestName, options, sourceCheck }: DryRun): DwcpError {
  const [unresponsiveVmOrHost, hint] =
    sourceCheck === null
      ? [guestName, 'See the state of the VM with: dwcp vm list']
      : [options.to, 'Its agent may be busy. The migration itself may still work.'];
  return new DwcpError(
    'ERR_DWCP_TIMEOUT',
    `"${unresponsiveVmOrHost}" did not answer the check (migrate --check) in time`,
    { hint },
  );
}

export function tooManyDryRunsError(host: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LIMIT',
    `"${host}" is already checking ${DRY_RUNS_MAX} migrations (migrate --check), which is the most that it checks at once`,
    {
      hint: 'Try again in a few seconds.',
    },
  );
}
