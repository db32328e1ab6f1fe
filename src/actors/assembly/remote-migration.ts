/** A migration whose source is another host. This host names it, and asks for its state until it ends. */

import { z } from 'zod';
import type { MigrateOptions, MigrationReceipt, MigrationStatus, MoveCheck } from '../../api.ts';
import type { Guarded } from '../../ports/lease.ts';
import { PROTOCOL_VERSION as PROTOCOL_VERSION_OF_0_3_0 } from '../../protocols/compat/json-calls.ts';
import { protocolViolation } from '../../protocols/migration/errors.ts';
import { type MigrationRequest, trustsPeers } from '../../protocols/vms/procedure.ts';
import { hostOfStoppedVm } from '../../protocols/vms/stopped/host.ts';
import { DwcpError } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import { call, type Steps, sleep, tryCall, trySteps } from '../../util/steps.ts';
import { tellOrFail } from '../calls.ts';
import { pickKnownMigrateOptions } from '../options/accept.ts';
import { errorOf } from '../view/view.ts';
import type { MigrationReport } from '../vms/migration-calls.ts';
import type { NodeActors } from './node-actors.ts';

const POLL_INTERVAL_MS = 200;
/** How long the source may be unreachable, as while its agent restarts. */
const SILENCE_US_MAX = 60_000_000;

/** This host reads only these fields, and passes the others on to its program. */
const reportSchema = z.object({
  status: z.looseObject({ phase: z.string() }).nullable(),
  receipt: z.looseObject({ migrationId: z.string() }).nullable(),
  error: z
    .object({
      code: z.string().startsWith('ERR_DWCP_'),
      message: z.string(),
      hint: z.string().nullable(),
    })
    .nullable(),
});
const checkSchema = z.looseObject({ guest: z.string() });

export interface MigrationFollower {
  readonly onStatus: (status: MigrationStatus) => void;
  readonly isCancelled: () => boolean;
  /** Nobody waits for the result any more, because this node has stopped. */
  readonly isAbandoned: () => boolean;
}

/** Null if the call is for this host, which also says why a VM that is nowhere cannot migrate. */
export function* findRemoteMigration(
  node: NodeActors,
  vm: string,
  migrationId: string,
): Steps<RemoteMigration | null> {
  const { ownership, view, placement } = node;
  const { knowledge } = node.vms;
  if (view.guests.has(vm) || !trustsPeers(knowledge)) return null;
  // Without a quorum the local copy will do, because the source checks everything again.
  if (ownership.confirmCurrent) yield* tryCall<boolean>((done) => ownership.confirmCurrent?.(done));
  const source = ownership.get(vm)?.owner ?? hostOfStoppedVm(vm, knowledge);
  if (source === null || source === knowledge.self) return null;
  // A large cluster opens links on demand, which a survey does.
  if (!view.links.has(source))
    yield* tryCall((done) => tellOrFail(placement.actor, { type: 'survey', done }, done));
  if (node.vms.protocolVersionOf(source) !== PROTOCOL_VERSION_OF_0_3_0)
    return new RemoteMigration(node, source, vm, migrationId);
  const what = `"${vm}" is on "${source}", whose dwcp 0.3.0 takes no migrations from another host's program`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Make the call there, or upgrade that host.',
  });
}

export class RemoteMigration {
  readonly #node: NodeActors;
  readonly #source: string;
  readonly #vm: string;
  readonly #migrationId: string;

  constructor(node: NodeActors, source: string, vm: string, migrationId: string) {
    this.#node = node;
    this.#source = source;
    this.#vm = vm;
    this.#migrationId = migrationId;
  }

  *check(options: MigrateOptions): Steps<MoveCheck> {
    return this.#parse<MoveCheck>(checkSchema, yield* this.ask('check', options));
  }

  *migrate(
    options: MigrateOptions & Guarded,
    follower: MigrationFollower,
  ): Steps<MigrationReceipt> {
    const { clock } = this.#node.vms;
    yield* this.ask('begin', options);
    let answeredUs = clock.nowUs();
    while (!follower.isAbandoned()) {
      // A cancellation is repeated, because a broken link may have lost it.
      const answer = yield* trySteps(this.ask(follower.isCancelled() ? 'cancel' : 'follow'));
      if (answer.ok) {
        answeredUs = clock.nowUs();
        const { status, receipt, error } = this.#parse<MigrationReport>(reportSchema, answer.value);
        if (status !== null) follower.onStatus(status);
        if (error !== null) throw errorOf(error);
        if (receipt !== null) return receipt;
      } else if (!answer.error.isRetryable) throw answer.error;
      else if (clock.nowUs() - answeredUs > SILENCE_US_MAX) break;
      yield* sleep(clock, POLL_INTERVAL_MS);
    }
    const what = `"${this.#source}" has stopped answering during the migration of "${this.#vm}", which may still go on`;
    throw new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', what, {
      hint: 'See where the VM is with: dwcp vm list --all',
    });
  }

  ask(verb: MigrationRequest['verb'], options?: MigrateOptions & Guarded): Steps<string> {
    const { vms, view } = this.#node;
    const migrationId = this.#migrationId;
    const optionsJson = options
      ? JSON.stringify({ ...pickKnownMigrateOptions(options), ifHeld: options.ifHeld })
      : '';
    const cause = view.causes.ofMigration(migrationId);
    const request = {
      type: 'migration',
      verb,
      vm: this.#vm,
      migrationId,
      optionsJson,
      cause,
    } as const;
    return call((done) => vms.call(this.#source, request, done));
  }

  #parse<T>(schema: z.ZodType, json: string): T {
    const parsed = schema.safeParse(readJson(json));
    if (parsed.success) return parsed.data as T;
    throw protocolViolation(`the answer of ${this.#source} about a migration is malformed`);
  }
}
