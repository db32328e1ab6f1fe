/**
 * Whether failover is suspended: by an operator, or because the voters that remain are no quorum.
 * A suspension only refuses takeovers. It voids no lease, so a host stays bound by its own until it
 * has committed a renewal without VMs.
 */

import type { EventNote } from '../../ports/events.ts';
import type { PresenceCommand, SuspendCommand } from '../../ports/ownership/suspension.ts';
import type { OwnershipCommand, OwnershipRefusal } from '../../ports/ownership/types.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';
import type { EventRecorder } from './event-recorder.ts';
import { isFailoverOperator } from './host-leases.ts';
import type { HostTable } from './hosts.ts';

type Noted<Command> = Command & { readonly event?: EventNote };

export interface OperatorSuspension {
  /** The operator's name. Empty for a program. */
  readonly by: string;
  readonly atMs: number;
}

export class Suspension {
  readonly #hosts: HostTable;
  readonly #recorder: EventRecorder;
  #byOperator: OperatorSuspension | null = null;
  #awayHosts = new Set<string>();
  #lastLeaver: string | null = null;

  constructor(hosts: HostTable, recorder: EventRecorder) {
    this.#hosts = hosts;
    this.#recorder = recorder;
  }

  get isActive(): boolean {
    return this.#byOperator !== null || this.#lastLeaver !== null;
  }

  get byOperator(): OperatorSuspension | null {
    return this.#byOperator;
  }

  /** The host whose leaving costs the quorum. Null while the voters that are not away are a quorum. */
  get lastLeaver(): string | null {
    return this.#lastLeaver;
  }

  /** The hosts that have left, or that a leaving host could not reach, and that are not back. */
  get awayHosts(): ReadonlySet<string> {
    return this.#awayHosts;
  }

  refusalOf(command: OwnershipCommand): OwnershipRefusal | null {
    const isTakeover = command.type === 'claim' && isFailoverOperator(command.operator);
    return isTakeover && this.isActive ? 'suspended' : null;
  }

  applyOrder({ isSuspended, event: note = {} }: Noted<SuspendCommand>): void {
    if (isSuspended === (this.#byOperator !== null)) return;
    this.#byOperator = isSuspended ? { by: note.by ?? '', atMs: note.atMs ?? 0 } : null;
    if (isSuspended) this.#recorder.onFailoverSuspended(note);
    else this.#recorder.onFailoverResumed(note);
  }

  applyPresence({ host, isLeaving, unreachable, event: note }: Noted<PresenceCommand>): void {
    if (!isLeaving) return this.forget(host, note);
    for (const each of [host, ...unreachable]) if (this.#hosts.has(each)) this.#awayHosts.add(each);
    if (this.#lastLeaver !== null || this.#doesQuorumRemain()) return;
    this.#lastLeaver = host;
    const reason = 'its agent stops, and the voters that remain are no quorum';
    this.#recorder.onFailoverSuspended({ atMs: note?.atMs ?? 0, via: 'agent', host, reason });
  }

  /** The host is back, or is no longer in the cluster. */
  forget(awayHost: string, note?: EventNote): void {
    this.#awayHosts.delete(awayHost);
    const host = this.#lastLeaver;
    if (host === null || !this.#doesQuorumRemain()) return;
    this.#lastLeaver = null;
    const reason = 'the quorum is back';
    this.#recorder.onFailoverResumed({ atMs: note?.atMs ?? 0, via: 'agent', host, reason });
  }

  /** For a new log with other voters, which has a quorum or would not have begun. */
  forgetAwayHosts(): void {
    this.#awayHosts.clear();
    this.#lastLeaver = null;
  }

  #doesQuorumRemain(): boolean {
    const voters = this.#hosts.voters();
    return isQuorum(voters, (voter) => !this.#awayHosts.has(voter));
  }

  write(writer: ByteWriter): void {
    writer.optional(this.#byOperator, ({ by, atMs }) => writer.text(by).number(atMs));
    writer.list([...this.#awayHosts], (host) => writer.name(host));
    writer.optional(this.#lastLeaver, (host) => writer.name(host));
  }

  /** `reader` is null for a snapshot of an earlier format. */
  read(reader: ByteReader | null): void {
    this.#byOperator =
      reader?.optional(() => ({ by: reader.name(), atMs: reader.number() })) ?? null;
    this.#awayHosts = new Set(reader?.list(() => reader.name()));
    this.#lastLeaver = reader?.optional(() => reader.name()) ?? null;
  }
}

/** Whether the voters that count are a quorum under Raft. */
export function isQuorum(voters: readonly string[], counts: (voter: string) => boolean): boolean {
  return voters.filter(counts).length > voters.length / 2;
}
