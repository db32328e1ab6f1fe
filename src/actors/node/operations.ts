/** An operator's commands on the migrations of a node: begin, limit, cancel, claim. */
import type { Guest, GuestDescription } from '../../ports/hypervisor.ts';
import { type ClaimRefusal, claimRefusal } from '../../protocols/ownership/claim.ts';
import type { OwnershipAnswer, VmOwnership } from '../../protocols/ownership/types.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { type Admission, unknownGuest } from '../migration/admission.ts';
import { newDigestKey } from '../migration/new-id.ts';
import type { MoveQueue } from '../migration/queue.ts';
import type { Session, SessionTable } from '../migration/sessions.ts';
import { type SessionLink, tooLate } from '../migration/shell.ts';
import { bytesOf, describeFor, termsOf } from '../migration/terms.ts';
import type { BandwidthTable } from './bandwidth.ts';
import { claimError, oldCopyHere, unknownVm } from './custody/claim-errors.ts';
import type { GuestTable, ManagedGuest } from './guests.ts';
import type { LinkTable } from './links.ts';
import type {
  ClaimAnswered,
  ClaimCommand,
  DescribedMove,
  MigrateCommand,
  NodeContext,
  NodeMessage,
} from './messages.ts';
import type { NodeActorOptions } from './options.ts';

/** An operator waits for the answer. */
const CLAIM_PATIENCE_MS = 5_000;
/** Longer than a silent link lasts in any mode. */
const OWNER_SILENCE_US = 17_000_000;
const REVIEW_CLAIMS_US = 100_000;
const WAITING_CLAIMS_MAX = 256;

interface WaitingClaim {
  /** The log's entry when the claim arrived. */
  readonly vm: VmOwnership;
  readonly untilUs: number;
  /** The link on which the owner was pinged. */
  readonly probed: SessionLink | null;
}

export interface OperationParts {
  readonly options: NodeActorOptions;
  readonly guests: GuestTable;
  readonly sessions: SessionTable;
  readonly admission: Admission;
  readonly queue: MoveQueue;
  readonly bandwidth: BandwidthTable;
  readonly links: LinkTable;
  /** Bytes per second of a migration that names no limit; 0 is unlimited. */
  readonly migrationBandwidth: number;
}

export class Operations {
  readonly #parts: OperationParts;
  readonly #waitingClaims = new Map<ClaimCommand, WaitingClaim>();

  constructor(parts: OperationParts) {
    this.#parts = parts;
  }

  /** Asks the guest for its current description. The move continues in `migrate`. */
  begin(command: MigrateCommand, context: NodeContext): void {
    const { guestName, migrationId } = command;
    const managed = this.#parts.guests.get(guestName);
    const mayGoDirect = () => this.#parts.options.view.flags.choose('direct-memory', migrationId);
    if (managed !== undefined)
      return describe(managed.guest, command, this.#parts.options, context, mayGoDirect);
    this.#parts.queue.settle(migrationId, unknownGuest(guestName), context);
  }

  /** Admission is checked again, because the state may have changed while the guest was described. */
  migrate({ migrationId, described }: DescribedMove, context: NodeContext): void {
    const { guests, sessions, admission, queue, bandwidth, links, migrationBandwidth } =
      this.#parts;
    const begun = queue.begun(migrationId);
    // Cancelled meanwhile.
    if (begun === null) return;
    const { command } = begun;
    const { guestName, options, mayWait = false, done } = command;
    const { to } = options;
    const refusal = admission.refusalToSend(guestName, to);
    const managed = guests.get(guestName);
    if (managed === undefined || refusal !== null) {
      return queue.settle(migrationId, refusal ?? unknownGuest(guestName), context);
    }
    const { guest, epoch } = managed;
    if (!described.ok) return queue.settle(migrationId, described.error, context);
    const name = { migrationId: begun.id, transferId: command.transferId, epoch: epoch + 1 };
    const agreed = termsOf(name, described.value, options, this.#parts.options);
    if (!agreed.ok) return queue.settle(migrationId, agreed.error, context);
    const terms = { ...agreed.value, digestKey: newDigestKey(this.#parts.options.random) };
    links.willSend(to, bytesOf(terms));
    bandwidth.setMigration(terms.migrationId, to, options.maxBandwidth ?? migrationBandwidth);
    const { reference } = guest;
    const { flags } = this.#parts.options.view;
    const profile = options.profile ?? (flags.choose('encoding-v3', migrationId) ? 'v3' : 'v1');
    const asked = { ...options, profile };
    sessions.spawnSource({ terms, to, guest, reference, asked, mayWait }, context, done);
  }

  release(name: string, done: Completion<void>, context: NodeContext): void {
    const managed = this.#parts.guests.get(name);
    if (managed === undefined) return context.effect(() => done(failed(unknownGuest(name))));
    const refusal = refusalToRelease(name, managed);
    if (refusal !== null) return context.effect(() => done(failed(refusal)));
    this.#parts.guests.release(managed.guest, done, context);
  }

  stopGuest(
    { guestName, force, done }: NodeMessage & { type: 'stopGuest' },
    context: NodeContext,
  ): void {
    const managed = this.#parts.guests.get(guestName);
    if (managed === undefined) return context.effect(() => done(failed(unknownGuest(guestName))));
    const refusal = managed.migrationId === null ? null : refusalToRelease(guestName, managed);
    if (refusal !== null) return context.effect(() => done(failed(refusal)));
    const { guest } = managed;
    managed.isStopping = true;
    if (!force && guest.powerOff) return context.effect(() => guest.powerOff?.(done));
    // A guest that is killed reports no exit. Its records go as those of a released guest do.
    const killed = context.completion<void>((outcome) => {
      return { type: 'released', guest, outcome, done };
    });
    context.effect(() => guest.kill(killed));
  }

  cancel(migrationId: string, done: Completion<void>, context: NodeContext): void {
    const { queue, sessions } = this.#parts;
    if (queue.cancel(migrationId, context)) return context.effect(() => done(succeeded(undefined)));
    const session = sessions.ofMove(migrationId);
    if (session === undefined) {
      const what = `no migration ${migrationId} runs here`;
      const error = new DwcpError('ERR_DWCP_MIGRATION_UNKNOWN', what);
      return context.effect(() => done(failed(error)));
    }
    if (session.ref.tell({ type: 'cancel', done }) === 'accepted') return;
    context.effect(() => done(failed(tooLate(migrationId))));
  }

  /** Only the source sends, so only the source limits. */
  limit(
    migrationId: string,
    bytesPerSec: number,
    done: Completion<void>,
    context: NodeContext,
  ): void {
    const { queue, sessions } = this.#parts;
    if (queue.limit(migrationId, bytesPerSec, context)) {
      return context.effect(() => done(succeeded(undefined)));
    }
    const session = sessions.ofMove(migrationId);
    if (session?.side !== 'source') {
      const elsewhere = session === undefined ? '' : `, its source is ${session.peer}`;
      const what = `no migration ${migrationId} runs from here${elsewhere}`;
      const hint = 'See what runs with: dwcp migrations';
      const error = new DwcpError('ERR_DWCP_MIGRATION_UNKNOWN', what, { hint });
      return context.effect(() => done(failed(error)));
    }
    this.#parts.bandwidth.setMigration(session.migrationId, session.peer, bytesPerSec);
    context.effect(() => done(succeeded(undefined)));
  }

  /** A link outlives a host that lost power by some seconds, so a claim waits until the owner answers or the link fails. */
  claim(command: ClaimCommand, context: NodeContext): void {
    const { guestName, done } = command;
    const vm = this.#parts.options.ownership.get(guestName);
    if (vm === null) return context.effect(() => done(failed(unknownVm(guestName))));
    const mayWait = this.#waitingClaims.size < WAITING_CLAIMS_MAX;
    const untilUs = context.nowUs() + (mayWait ? OWNER_SILENCE_US : 0);
    this.#judgeClaim(command, { vm, untilUs, probed: null }, context);
  }

  reviewClaims(context: NodeContext): void {
    for (const [command, waiting] of [...this.#waitingClaims]) {
      this.#judgeClaim(command, waiting, context);
    }
  }

  ownerHeard(command: ClaimCommand, context: NodeContext): void {
    const waiting = this.#waitingClaims.get(command);
    if (waiting === undefined) return;
    this.#refuseClaim(command, claimError({ type: 'ownerAnswers' }, waiting.vm), context);
  }

  #judgeClaim(command: ClaimCommand, waiting: WaitingClaim, context: NodeContext): void {
    const { guestName, terms = {} } = command;
    const { options, guests, links } = this.#parts;
    const refuse = (error: DwcpError): void => this.#refuseClaim(command, error, context);
    const vm = options.ownership.get(guestName);
    if (vm === null) return refuse(unknownVm(guestName));
    // The operator's word is not about an owner that came while the claim waited.
    if (vm.epoch !== waiting.vm.epoch) return refuse(claimError({ type: 'overtaken' }, vm));
    const refusal = this.#refusalToClaim(vm, terms.from ?? null);
    if (refusal === null) {
      if (guests.get(guestName)?.migrationId === null) return refuse(oldCopyHere(vm));
      this.#waitingClaims.delete(command);
      return this.#proposeClaim(command, vm, context);
    }
    if (refusal.type !== 'ownerAnswers' || context.nowUs() >= waiting.untilUs) {
      return refuse(claimError(refusal, vm));
    }
    const probed = links.get(vm.owner);
    this.#waitingClaims.set(command, { ...waiting, probed });
    context.setTimer('claims', context.nowUs() + REVIEW_CLAIMS_US, { type: 'reviewClaims' });
    if (probed === null || probed === waiting.probed) return;
    const heard = context.listener<null>(() => ({ type: 'ownerHeard', claim: command }));
    context.effect(() => void probed.link.tell({ type: 'probe', onHeard: () => void heard(null) }));
  }

  #refuseClaim(command: ClaimCommand, error: DwcpError, context: NodeContext): void {
    this.#waitingClaims.delete(command);
    context.effect(() => command.done(failed(error)));
  }

  #proposeClaim(command: ClaimCommand, vm: VmOwnership, context: NodeContext): void {
    const { guestName, operator, terms = {}, done } = command;
    const { id, ownership } = this.#parts.options;
    if (terms.discardCopy === true) this.#committedSession(vm)?.ref.tell({ type: 'discardCopy' });
    const { epoch } = vm;
    const claim = { type: 'claim', vm: guestName, epoch, host: id, operator } as const;
    const migrationId = this.#committedSession(vm)?.migrationId ?? null;
    const answered = context.completion<OwnershipAnswer>((outcome) => {
      return { type: 'claimAnswered', guestName, operator, migrationId, done, outcome };
    });
    context.effect(() => ownership.propose(claim, CLAIM_PATIENCE_MS, answered));
  }

  /** An accepted claim is already applied here, so a frozen local copy may run again. */
  claimAnswered(answer: ClaimAnswered, context: NodeContext): void {
    const { guestName, operator, done, outcome } = answer;
    if (!outcome.ok) return context.effect(() => done(outcome));
    const { value } = outcome;
    if (!value.ok) {
      const what = `the log of the group did not take the claim of "${guestName}" (${value.code})`;
      const hint = 'Its owner changed meanwhile. See who owns it with: dwcp status';
      const error = new DwcpError('ERR_DWCP_NOT_OWNER', what, { hint });
      return context.effect(() => done(failed(error)));
    }
    const { guests, sessions } = this.#parts;
    const session = sessions.sourceOf(guestName);
    // A copy from an earlier migration is destroyed by its session, which hears of the claim from the log.
    const isOwnCopy = session !== undefined && session.migrationId === answer.migrationId;
    if (isOwnCopy) session.ref.tell({ type: 'claimed', operator });
    const mayRun = session === undefined || (isOwnCopy && session.copy?.() !== 'outdated');
    const resumed = guests.get(guestName) !== undefined && mayRun;
    const epoch = value.vm?.epoch ?? 0;
    context.effect(() => done(succeeded({ guest: guestName, epoch, resumed })));
  }

  #refusalToClaim(entry: VmOwnership, from: string | null): ClaimRefusal | null {
    const { id: self, view, awaitsLink } = this.#parts.options;
    // In a large cluster a host without a link counts as alive until a link to it fails.
    const answers = (host: string): boolean => view.links.has(host) || awaitsLink?.(host) === true;
    const copy = this.#committedSession(entry)?.copy?.() ?? null;
    return claimRefusal({ self, entry, from, answers, copy });
  }

  /** This host's source session of the migration that gave the VM to its owner. */
  #committedSession({ vm, by }: VmOwnership): Session | undefined {
    const session = this.#parts.sessions.sourceOf(vm);
    return by.type === 'migrated' && by.migrationId === session?.migrationId ? session : undefined;
  }
}

function describe(
  guest: Guest,
  command: MigrateCommand,
  host: NodeActorOptions,
  context: NodeContext,
  mayGoDirect: () => boolean,
): void {
  const { migrationId } = command;
  const answered = context.completion<GuestDescription>((described) => {
    return { type: 'described', migrationId, described };
  });
  context.effect(() => describeFor(guest, command.options, host, answered, mayGoDirect));
}

/** Null when the guest may be released. */
function refusalToRelease(name: string, { guest, migrationId }: ManagedGuest): DwcpError | null {
  if (migrationId !== null) {
    const what = `"${name}" is in migration ${migrationId}`;
    const hint = 'Wait until it has ended, or cancel it.';
    return new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint });
  }
  if (guest.release !== undefined) return null;
  const what = `"${name}" is a guest that only its agent can look after`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: 'End its process instead.' });
}
