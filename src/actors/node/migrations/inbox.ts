/**
 * The dependencies of `MigrationInbox`, which handles migration messages from peers: it passes each to
 * the migration's session actor, starts a new session, or replies itself.
 */

import type { dwcp } from '#wire';
import type { MigrationWarnings } from '../../../ports/warnings.ts';
import { admissionRefusedError } from '../../../protocols/migration/errors.ts';
import type { MigrationMessage } from '../../../protocols/migration/types.ts';
import { DwcpError, failed, type Outcome, outcomeOf, succeeded } from '../../../util/errors.ts';
import { guestDescriptionOf } from '../../migration/parameters.ts';
import { attachWarningsToReply, encodeMessage, migrationIdOf } from '../../migration/wire.ts';
import { decodeParameters } from '../../migration/wire-decode.ts';
import type { GuestTable } from '../guests.ts';
import type { LinkTable } from '../links.ts';
import type { IncomingDryRunResult, NodeContext } from '../messages.ts';
import type { NodeActorOptions } from '../options.ts';
import type { MigrationAdmission } from './admission.ts';
import { DRY_RUNS_MAX, type DryRuns, tooManyDryRunsError } from './dry-run.ts';
import type { SessionTable } from './sessions.ts';

export interface InboxDependencies {
  readonly guests: GuestTable;
  readonly links: LinkTable;
  readonly sessions: SessionTable;
  readonly admission: MigrationAdmission;
  readonly dryRuns: DryRuns;
}

export class MigrationInbox {
  readonly #options: NodeActorOptions;
  readonly #dependencies: InboxDependencies;
  #runningDryRunCount = 0;

  constructor(options: NodeActorOptions, dependencies: InboxDependencies) {
    this.#options = options;
    this.#dependencies = dependencies;
  }

  route(peer: string, envelope: dwcp.Envelope, context: NodeContext): void {
    const migrationId = migrationIdOf(envelope);
    if (migrationId === null) return;
    const { sessions } = this.#dependencies;
    const session = sessions.get(migrationId);
    if (session !== undefined) {
      // Only the migration's other host may send messages to its session.
      if (session.peer === peer) sessions.tell(migrationId, envelope);
      return;
    }
    const { prepareRequest, checkRequest, prepareReply } = envelope;
    if (prepareRequest) return this.#prepare(peer, migrationId, prepareRequest, context);
    if (checkRequest) return this.#check(peer, migrationId, checkRequest, context);
    if (prepareReply)
      return this.#dependencies.dryRuns.onReply(peer, migrationId, envelope, context);
    const { resumedQuery } = envelope;
    if (resumedQuery) return this.#answerResumedQuery(peer, migrationId, resumedQuery, context);
    const { fenced, digestBlock, reattach, regain } = envelope;
    if (fenced || digestBlock || reattach || regain) {
      const error = new DwcpError(
        'ERR_DWCP_MIGRATION_UNKNOWN',
        `the migration cannot continue: the destination ${this.#options.id} has no migration ${migrationId} in progress`,
        {
          hint: 'That agent may have restarted. Check where the VM is with "dwcp vm list --all" before you migrate it again.',
        },
      );
      this.#send(peer, migrationId, { type: 'migrationFailed', error }, context);
    }
  }

  checked({ peer, id, outcome }: IncomingDryRunResult, context: NodeContext): void {
    this.#runningDryRunCount -= 1;
    const isFull = this.#dependencies.admission.isFull();
    const answer = outcome.ok
      ? succeeded({
          isFull,
          diskSpace: outcome.value?.diskSpace,
          streamReason: outcome.value?.streamReason,
        })
      : outcome;
    const envelope = encodeMessage(id, { type: 'prepareReply', outcome: answer });
    if (outcome.ok) attachWarningsToReply(envelope, outcome.value);
    context.effect(() => this.#dependencies.links.send(peer, envelope));
  }

  #check(peer: string, id: string, request: dwcp.PrepareRequest, context: NodeContext): void {
    const parameters = outcomeOf(() => decodeParameters(id, request));
    if (!parameters.ok) return this.#refuse(peer, id, parameters.error, context);
    const { guestName, guestKind } = parameters.value;
    const refusal =
      this.#runningDryRunCount < DRY_RUNS_MAX
        ? this.#dependencies.admission.refusalToHostVm(guestName)
        : tooManyDryRunsError(this.#options.id);
    if (refusal !== null) return this.#refuse(peer, id, refusal, context);
    const hypervisor = this.#options.hypervisors.get(guestKind);
    if (hypervisor === undefined) {
      const error = new DwcpError(
        'ERR_DWCP_UNSUPPORTED',
        `${this.#options.id} does not support --check for VMs of kind ${guestKind}`,
        { hint: 'Migrate without --check, or choose another destination.' },
      );
      return this.#refuse(peer, id, error, context);
    }
    this.#runningDryRunCount += 1;
    const done = context.completion<MigrationWarnings | null>((outcome) => ({
      type: 'incomingChecked',
      peer,
      id,
      outcome: outcome.ok
        ? outcome
        : failed(admissionRefusedError(outcome.error, guestName, peer, this.#options.id)),
    }));
    const { allowPostcopy } = parameters.value;
    context.effect(() =>
      hypervisor.checkIncoming(
        guestDescriptionOf(parameters.value, peer, this.#options),
        done,
        allowPostcopy,
      ),
    );
  }

  /**
   * Answers a source that asks whether its migrated VM runs here. No answer is sent if the commit
   * is not applied yet, if the VM is unresponsive, or if the VM has migrated again (which the
   * source learns from the log).
   */
  #answerResumedQuery(
    peer: string,
    migrationId: string,
    query: dwcp.ResumedQuery,
    context: NodeContext,
  ): void {
    const { id, ownership, view } = this.#options;
    const vm = ownership.list().find(({ owner, by }) => {
      return owner === id && by.type === 'migrated' && by.migrationId === migrationId;
    });
    if (vm === undefined || view.unresponsivePidByVm.has(vm.vm)) return;
    const guest = this.#dependencies.guests.get(vm.vm)?.guest;
    const postcopy = guest?.postcopy;
    if (query.postcopy && postcopy) {
      // This agent may have restarted since, so only the VM's process knows whether pages are missing.
      const answer = (all: Outcome<boolean>): void =>
        this.#sendNow(peer, migrationId, { type: 'resumed', isWhole: all.ok && all.value });
      return context.effect(() => postcopy.isTransferComplete(answer));
    }
    if (guest !== undefined) {
      const status = view.migrations.get(migrationId);
      const isWhole = status?.phase === 'completed' && status.error === null;
      return this.#send(peer, migrationId, { type: 'resumed', isWhole }, context);
    }
    const what = `the migration made ${id} the owner of "${vm.vm}", but the VM is not running there: the VM may have exited, or that host restarted`;
    // The VM may have run here before the host restarted, so the error code must not claim that the
    // resume failed.
    const error = new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', what, {
      hint: 'Check the log of that host. "dwcp status" shows the state of the VM.',
    });
    this.#send(peer, migrationId, { type: 'migrationFailed', error }, context);
  }

  #prepare(
    peer: string,
    migrationId: string,
    request: dwcp.PrepareRequest,
    context: NodeContext,
  ): void {
    const decoded = outcomeOf(() => decodeParameters(migrationId, request));
    if (!decoded.ok) return this.#refuse(peer, migrationId, decoded.error, context);
    const parameters = decoded.value;
    const { admission, sessions } = this.#dependencies;
    const refusal = admission.refusalToReceive(parameters, peer);
    if (refusal !== null) return this.#refuse(peer, migrationId, refusal, context);
    const begin = { type: 'asked', parameters } as const;
    sessions.spawnDestination({ migrationId, from: peer, begin, recoveredGuest: null }, context);
  }

  #refuse(peer: string, migrationId: string, error: DwcpError, context: NodeContext): void {
    this.#send(peer, migrationId, { type: 'prepareReply', outcome: failed(error) }, context);
  }

  #send(peer: string, migrationId: string, message: MigrationMessage, context: NodeContext): void {
    context.effect(() => this.#sendNow(peer, migrationId, message));
  }

  #sendNow(peer: string, migrationId: string, message: MigrationMessage): void {
    const envelope = encodeMessage(migrationId, message);
    if (envelope.resumed)
      envelope.resumed.word = this.#options.ownership.runAttestations?.sign(migrationId) ?? null;
    this.#dependencies.links.send(peer, envelope);
  }
}
