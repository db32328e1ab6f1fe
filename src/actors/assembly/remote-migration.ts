/** A migration whose source is another host. This host asks for its state until it ends. */

import { type admin, dwcp } from '#wire';
import type { MigrateOptions, MigrationProgress, MigrationReceipt, MoveCheck } from '../../api.ts';
import type { Guarded } from '../../ports/lease.ts';
import { protocolViolation } from '../../protocols/migration/errors.ts';
import { trustsPeers } from '../../protocols/vms/procedure.ts';
import { hostOfStoppedVm } from '../../protocols/vms/stopped/host.ts';
import { DwcpError } from '../../util/errors.ts';
import { attempt, call, type Steps, sleep, tryCall, trySteps } from '../../util/steps.ts';
import { decode, encode } from '../admin-wire/messages.ts';
import {
  migrateRequestToWire,
  moveCheckFromWire,
  progressFromWire,
  receiptFromWire,
} from '../admin-wire/migration-wire.ts';
import { errorFromWire } from '../call-wire.ts';
import { tellOrFail } from '../calls.ts';
import { pickKnownMigrateOptions } from '../options/accept.ts';
import type { MigrationMethod } from '../vms/migration-calls.ts';
import { bounded } from '../vms/requests.ts';
import type { NodeActors } from './node-actors.ts';

const POLL_INTERVAL_MS = 200;
/** How long the source may be unreachable, as while its agent restarts. */
const SILENCE_US_MAX = 60_000_000;

type WireReport = admin.MigrateEvent & { readonly error: admin.Problem | null };

export interface MigrationFollower {
  readonly onProgress: (progress: MigrationProgress) => void;
  readonly isCancelled: () => boolean;
  /** Nobody waits for the result any more. The migration goes on. */
  readonly isAbandoned: () => boolean;
}

/** Null if the call is for this host, which also says why a VM that is nowhere cannot migrate. */
export function* findRemoteMigration(
  node: NodeActors,
  vm: string,
  migrationId: string,
): Steps<RemoteMigration | null> {
  const { ownership, view } = node;
  const { knowledge } = node.vms;
  if (view.guests.has(vm) || !trustsPeers(knowledge)) return null;
  // Without a quorum the local copy will do, because the source checks everything again.
  if (ownership.confirmCurrent) yield* tryCall<boolean>((done) => ownership.confirmCurrent?.(done));
  const source = ownership.get(vm)?.owner ?? hostOfStoppedVm(vm, knowledge);
  if (source === null || source === knowledge.self) return null;
  yield* openLinkTo(node, source);
  return new RemoteMigration(node, source, migrationId);
}

/** A large cluster opens links on demand, which a survey does. */
export function* openLinkTo({ view, placement }: NodeActors, host: string): Steps<void> {
  if (!view.links.has(host))
    yield* tryCall((done) => tellOrFail(placement.actor, { type: 'survey', done }, done));
}

export class RemoteMigration {
  readonly #node: NodeActors;
  readonly #source: string;
  readonly #migrationId: string;
  readonly #operator: string | undefined;

  /** A program has no `operator`. */
  constructor(node: NodeActors, source: string, migrationId: string, operator?: string) {
    this.#node = node;
    this.#source = source;
    this.#migrationId = migrationId;
    this.#operator = operator;
  }

  *check(vm: string, options: MigrateOptions): Steps<MoveCheck> {
    const answer = yield* this.#ask('checkMove', requestOf(vm, options));
    return moveCheckFromWire(this.#decode(dwcp.AdminMoveCheck, answer));
  }

  /** Returns the key for `follow`, as `cutover` does. */
  begin(vm: string, options: MigrateOptions & Guarded): Steps<Uint8Array> {
    return this.#ask('migrate', requestOf(vm, options), options);
  }

  steer(method: 'cancel' | 'cutover'): Steps<Uint8Array> {
    return this.#ask(method, encode(dwcp.AdminCancelRequest, { migrationId: this.#migrationId }));
  }

  limit(bytesPerSec: number): Steps<Uint8Array> {
    const request = { migrationId: this.#migrationId, bytesPerSec };
    return this.#ask('limitMigration', encode(dwcp.AdminLimitMigrationRequest, request));
  }

  *follow(key: Uint8Array, follower: MigrationFollower): Steps<MigrationReceipt> {
    const { clock } = this.#node.vms;
    let answeredUs = clock.nowUs();
    while (!follower.isAbandoned()) {
      // A cancellation is repeated, because a broken link may have lost it.
      if (follower.isCancelled()) yield* trySteps(this.steer('cancel'));
      const answer = yield* trySteps(this.#ask('follow', key));
      if (answer.ok) {
        answeredUs = clock.nowUs();
        const { progress, receipt, error } = this.#decode<WireReport>(
          dwcp.MigrationReport,
          answer.value,
        );
        if (progress) follower.onProgress(progressFromWire(progress));
        if (receipt) return receiptFromWire(receipt);
        if (error) throw errorFromWire(error.code, error.message, error.hint);
      } else if (!answer.error.isRetryable) throw answer.error;
      else if (clock.nowUs() - answeredUs > SILENCE_US_MAX) break;
      yield* sleep(clock, POLL_INTERVAL_MS);
    }
    const what = `"${this.#source}" has stopped answering during the migration, which may still go on`;
    throw new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', what, {
      hint: 'See where the VM is with: dwcp vm list --all',
    });
  }

  #ask(method: MigrationMethod, message: Uint8Array, { ifHeld }: Guarded = {}): Steps<Uint8Array> {
    const { vms, view } = this.#node;
    const migrationId = this.#migrationId;
    const asker = { operator: this.#operator, cause: view.causes.ofMigration(migrationId), ifHeld };
    const request = { type: 'admin', method, message, migrationId, ...asker } as const;
    return call((done) => vms.call(this.#source, request, done));
  }

  #decode<T>(type: Parameters<typeof decode>[0], bytes: Uint8Array): T {
    const decoded = attempt(() => decode<T>(type, bytes));
    if (decoded.ok) return decoded.value;
    throw protocolViolation(`the answer of ${this.#source} about a migration is malformed`);
  }
}

function requestOf(vm: string, options: MigrateOptions): Uint8Array {
  const request = migrateRequestToWire(vm, pickKnownMigrateOptions(options));
  return bounded(encode(dwcp.AdminMigrateRequest, request));
}
