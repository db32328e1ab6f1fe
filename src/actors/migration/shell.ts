/**
 * Performs the effects that the source's and the destination's state machines have in common:
 * storage, log proposals, timers and messages to the peer.
 */

import type { dwcp } from '#wire';
import type { MigrationStatus } from '../../api.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { VmmIncoming } from '../../ports/hypervisor.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../ports/ownership/types.ts';
import type { Storage } from '../../ports/storage.ts';
import type { BulkLink } from '../../ports/transport.ts';
import type { CommonEffect, CommonInput } from '../../protocols/migration/types.ts';
import type { FrozenCopyOutcome } from '../../protocols/ownership/claim.ts';
import { assert, unreachable } from '../../util/assert.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import type { ActorContext, ActorRef } from '../host/system.ts';
import type { LinkCommand, SendEnvelope } from '../link/reports.ts';
import type { HostVolumes } from '../volumes/volumes.ts';
import type { LinkShares } from './link-shares.ts';
import { encodeRecordValue } from './records.ts';
import { attachWarningsToReply, encodeMessage } from './wire.ts';
import { decodeMessage } from './wire-decode.ts';

/**
 * Messages from the node to the actor that runs one migration. None is lost, because the mailbox
 * holds far more than can be in flight.
 */
export type SessionCommand =
  | { readonly type: 'linkEvent'; readonly event: SessionLinkEvent }
  | {
      readonly type: 'cancel';
      readonly reason?: DwcpError | undefined;
      readonly hasVmExited?: boolean;
      readonly done: Completion<void>;
    }
  /** Only for the source of a migration. */
  | { readonly type: 'cutover'; readonly done: Completion<void> }
  /**
   * The node has changed the migration's bandwidth limit. Only for its source, which calls `done`
   * once it is no longer writing the migration's record.
   */
  | { readonly type: 'limitChanged'; readonly bytesPerSec: number; readonly done: () => void }
  /** This host applied a log entry about the VM. */
  | { readonly type: 'applied'; readonly vm: VmOwnership | null }
  /** An operator asked to kill the frozen source VM of a migration that has already committed. */
  | { readonly type: 'discardCopy' }
  /** The source VM's process has exited. */
  | { readonly type: 'copyGone' }
  /** An operator forcibly made this host the VM's owner, with `dwcp vm claim`. */
  | {
      readonly type: 'claimed';
      readonly operator: string;
      readonly resumeCopy: boolean;
      readonly done: Completion<FrozenCopyOutcome>;
    };

export type SessionLinkEvent =
  | { readonly type: 'linkUp'; readonly link: SessionLink; readonly peerRestarted: boolean }
  | { readonly type: 'linkDown'; readonly error: DwcpError; readonly isRefusal: boolean }
  | Extract<CommonInput, { type: 'dataProblem' }>
  | { readonly type: 'envelope'; readonly envelope: dwcp.Envelope };

export interface SessionLink {
  readonly link: ActorRef<LinkCommand>;
  readonly send: SendEnvelope;
  readonly bulk: BulkLink;
  readonly shares: LinkShares;
}

/** The status that a migration's actor publishes. The node adds the two omitted fields. */
export type SessionStatus = Omit<MigrationStatus, 'maxBandwidth' | 'isWaiting'>;

export type SessionLog = (what: string, reason: string) => void;

/** What the actor that runs one migration depends on, besides the VM itself. */
export interface SessionDependencies {
  readonly storage: Storage;
  readonly ownership: Ownership;
  readonly volumes?: HostVolumes | undefined;
  /**
   * Proposes the command to the replicated log, and retries until it is applied, even after the
   * session has ended.
   */
  readonly proposeUntilApplied: (command: OwnershipCommand) => void;
  readonly log: SessionLog;
}

export class MigrationEffectRunner<M> {
  readonly migrationId: string;
  readonly #dependencies: SessionDependencies;
  readonly #completedStoreTokens = new Set<string>();
  /** Each side prewrites only one record. */
  #prewriteKey: string | null = null;
  link: SessionLink | null;
  /** At the destination, the incoming VM, whose warnings go along with the replies. */
  incoming: VmmIncoming | undefined;

  constructor(migrationId: string, link: SessionLink | null, dependencies: SessionDependencies) {
    this.migrationId = migrationId;
    this.link = link;
    this.#dependencies = dependencies;
  }

  /**
   * Translates a link event into an input of the state machine. Null when the event does not
   * concern it.
   */
  inputForLinkEvent(command: SessionLinkEvent): CommonInput | null {
    switch (command.type) {
      case 'linkUp':
        this.link = command.link;
        return { type: 'linkUp', peerRestarted: command.peerRestarted };
      case 'linkDown':
        this.link = null;
        return { type: 'linkDown', error: command.error, isRefusal: command.isRefusal };
      case 'dataProblem':
        return command;
      case 'envelope': {
        const decoded = decodeMessage(this.migrationId, command.envelope);
        if (!decoded.ok) {
          return { type: 'message', message: { type: 'migrationFailed', error: decoded.error } };
        }
        const { resumed } = command.envelope;
        const { runAttestations } = this.#dependencies.ownership;
        if (resumed && runAttestations?.accept(this.migrationId, resumed.word) === false)
          return null;
        return decoded.value === null ? null : { type: 'message', message: decoded.value };
      }
    }
  }

  recordCompletedStore(input: CommonInput): void {
    if (input.type === 'stored' && input.outcome.ok) this.#completedStoreTokens.add(input.token);
  }

  dropUnusedPrewrite(): void {
    if (this.#prewriteKey !== null) this.#dependencies.storage.prewrite?.(this.#prewriteKey, null);
  }

  perform(
    effect: CommonEffect,
    context: ActorContext<M>,
    toMessage: (input: CommonInput) => M,
  ): void {
    switch (effect.type) {
      case 'persist': {
        const value = encodeRecordValue(effect.record);
        const done = context.completion<void>((outcome) =>
          toMessage({ type: 'stored', token: effect.token, outcome }),
        );
        return context.effect(() => this.#dependencies.storage.put(effect.key, value, done));
      }
      case 'prewrite': {
        const value = encodeRecordValue(effect.record);
        this.#prewriteKey = effect.key;
        return context.effect(() => this.#dependencies.storage.prewrite?.(effect.key, value));
      }
      case 'forget': {
        const done = context.completion<void>((outcome) =>
          toMessage({ type: 'stored', token: effect.token, outcome }),
        );
        return context.effect(() => this.#dependencies.storage.remove(effect.key, done));
      }
      case 'send': {
        const isDurable = effect.after === null || this.#completedStoreTokens.has(effect.after);
        assert(
          isDurable,
          `"${effect.message.type}" must not overtake the record "${effect.after}"`,
        );
        if (effect.message.type === 'fenced') {
          context.effect(() => this.#dependencies.ownership.recordFreeze?.(this.migrationId));
        }
        const envelope = encodeMessage(this.migrationId, effect.message);
        attachWarningsToReply(envelope, this.incoming?.warnings ?? null);
        if (envelope.resumed)
          envelope.resumed.word =
            this.#dependencies.ownership.runAttestations?.sign(this.migrationId) ?? null;
        return context.effect(() => this.sendEnvelope(envelope));
      }
      case 'propose': {
        const { command, timeoutMs, token } = effect;
        const done = context.completion<OwnershipAnswer>((outcome) =>
          toMessage({ type: 'proposed', token, outcome }),
        );
        return context.effect(() =>
          this.#dependencies.ownership.propose([command], timeoutMs, done),
        );
      }
      case 'proposeUntilApplied':
        return context.effect(() => this.#dependencies.proposeUntilApplied(effect.command));
      case 'setTimer':
        return context.setTimer(
          effect.id,
          effect.atUs,
          toMessage({ type: 'timer', id: effect.id }),
        );
      case 'cancelTimer':
        return context.cancelTimer(effect.id);
      case 'decided':
        return context.effect(() => this.#dependencies.log(effect.what, effect.reason));
      default:
        return unreachable(effect);
    }
  }

  /**
   * Sends a message to the migration's other host. The message is dropped if the link is down; the
   * migration's state machines then retry or time out.
   */
  sendEnvelope(envelope: dwcp.IEnvelope): void {
    this.link?.send(envelope);
  }
}

export function claimOfOwnVmError(guestName: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_GUEST_STATE',
    `cannot take the VM over from another host: this host already owns "${guestName}"`,
    {
      hint: 'There is nothing to take over. A paused VM resumes by itself once the cluster has a quorum; "dwcp vm list" says what it waits for. Start a VM that has no process with "dwcp vm start".',
    },
  );
}

export function migrationEndedError(migrationId: string): DwcpError {
  return new DwcpError('ERR_DWCP_MIGRATION_UNKNOWN', `migration ${migrationId} has ended`, {
    hint: 'See its outcome with: dwcp migrations',
  });
}

export function tooLateToCancelError(migrationId: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_GUEST_STATE',
    `migration ${migrationId} is past the point of no return and cannot be cancelled`,
    {
      hint: 'The switchover has begun. See its outcome with: dwcp migrations',
    },
  );
}
