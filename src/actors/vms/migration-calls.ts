/** The source's part in a migration that a program or an operator asks for, on this host or on another. */

import { type admin, dwcp } from '#wire';
import type {
  MigrateOptions,
  MigrationProgress,
  MigrationReceipt,
  MigrationStatus,
  MoveCheck,
  Problem,
} from '../../api.ts';
import type { Guarded } from '../../ports/lease.ts';
import { type HostKnowledge, trustsPeers } from '../../protocols/vms/procedure.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import { call, runStepsWithoutClock, type Steps } from '../../util/steps.ts';
import { decode, encode } from '../admin-wire/messages.ts';
import { migrateOptionsFromWire, progressToWire } from '../admin-wire/migration-wire.ts';
import { tellCommand } from '../ask.ts';
import { idsOfMigration, newMigrationIds } from '../ids.ts';
import type { NodeMessage } from '../node/messages.ts';
import { validateBandwidth, validateGuestName, validateMigrateOptions } from '../options/accept.ts';
import type { PlacementDependencies, SpawnedPlacement } from '../placement/spawn.ts';
import { type NodeView, toProblem } from '../view/view.ts';
import type { ForwardedRequest } from './requests.ts';

/** The migration has ended if it has a receipt or an error. */
export interface MigrationReport {
  readonly progress: MigrationProgress | null;
  readonly receipt: MigrationReceipt | null;
  readonly error: Problem | null;
}

/** `migrate` and `cutover` answer with the key for which `follow` then reports. */
export type MigrationMethod =
  | 'checkMove'
  | 'migrate'
  | 'cutover'
  | 'follow'
  | 'cancel'
  | 'limitMigration';

interface Dependencies extends Pick<PlacementDependencies, 'self' | 'node' | 'random'> {
  readonly view: NodeView;
  readonly placement: SpawnedPlacement;
}

/** This exceeds what a host can queue. */
const OUTCOMES_MAX = 2_048;
const CUTOVER_KEY_SUFFIX = ' cutover';

export class MigrationCalls {
  readonly #dependencies: Dependencies;
  readonly #knowledge: HostKnowledge;
  /** Of the migrations that other hosts have asked for. Empty until the end. */
  readonly #outcomeById = new Map<string, Omit<MigrationReport, 'progress'>>();

  constructor(dependencies: Dependencies, knowledge: HostKnowledge) {
    this.#knowledge = knowledge;
    this.#dependencies = dependencies;
  }

  migrate(
    guestName: string,
    migrationId: string,
    options: MigrateOptions & Guarded,
  ): Steps<MigrationReceipt> {
    const request = { ...idsOfMigration(migrationId), guestName, options };
    return this.#ask((done) => ({
      type: 'migrate',
      ...request,
      mayWait: true,
      mayBeStopped: true,
      done,
    }));
  }

  check(guestName: string, id: string, options: MigrateOptions): Steps<MoveCheck> {
    const linkBytesPerSec = this.#dependencies.placement.rates.expectedBytesPerSec(options.to);
    const request = { id, guestName, options, linkBytesPerSec };
    return this.#ask((done) => ({
      type: 'dryRun',
      step: 'begin',
      ...request,
      mayBeStopped: true,
      done,
    }));
  }

  steer(type: 'cancel' | 'cutover', migrationId: string): Steps<void> {
    return this.#ask((done) => ({ type, migrationId, done }));
  }

  /** Answers another host. */
  *answer(request: ForwardedRequest): Steps<Uint8Array> {
    const { self, random, view } = this.#dependencies;
    if (!trustsPeers(this.#knowledge)) {
      const what = `"${self}" takes no requests from other hosts under pbft`;
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: 'Run the command there.' });
    }
    const { method, message, operator, cause, ifHeld } = request;
    switch (method as MigrationMethod) {
      case 'checkMove':
      case 'migrate': {
        const wire = decode<admin.MigrateRequest>(dwcp.AdminMigrateRequest, message);
        const vm = validateGuestName(wire.guest);
        const options = validateMigrateOptions({
          ...migrateOptionsFromWire(wire),
          ...(ifHeld && { ifHeld }),
        });
        const id = request.migrationId ?? newMigrationIds(random).migrationId;
        if (method === 'checkMove')
          return encode(dwcp.AdminMoveCheck, yield* this.check(vm, id, options));
        view.causes.attributeMigration(id, cause ?? { via: 'command', by: operator ?? null });
        this.#begin(vm, id, options);
        return new TextEncoder().encode(id);
      }
      case 'cutover': {
        const { migrationId } = decode<admin.CancelRequest>(dwcp.AdminCancelRequest, message);
        yield* this.steer('cutover', migrationId);
        return new TextEncoder().encode(migrationId + CUTOVER_KEY_SUFFIX);
      }
      case 'follow': {
        const { progress, receipt, error } = this.#reportOf(new TextDecoder().decode(message));
        return encode(dwcp.MigrationReport, {
          progress: progress && progressToWire(progress),
          receipt,
          error,
        });
      }
      case 'cancel': {
        const { migrationId } = decode<admin.CancelRequest>(dwcp.AdminCancelRequest, message);
        if (operator) view.causes.attributeCancel(migrationId, operator);
        yield* this.steer('cancel', migrationId);
        return new Uint8Array();
      }
      case 'limitMigration': {
        const limit = decode<admin.LimitMigrationRequest>(dwcp.AdminLimitMigrationRequest, message);
        validateBandwidth(limit.bytesPerSec);
        yield* this.#ask((done) => ({ type: 'setMigrationBandwidth', ...limit, done }));
        return new Uint8Array();
      }
      default:
        throw new DwcpError('ERR_DWCP_USAGE', `"${self}" takes no forwarded request ${method}`, {
          hint: 'Update all agents.',
        });
    }
  }

  #begin(vm: string, migrationId: string, options: MigrateOptions & Guarded): void {
    const outcomes = this.#outcomeById;
    if (outcomes.has(migrationId)) return;
    const [oldest = ''] = outcomes.keys();
    if (outcomes.size >= OUTCOMES_MAX) outcomes.delete(oldest);
    outcomes.set(migrationId, { receipt: null, error: null });
    runStepsWithoutClock(this.migrate(vm, migrationId, options), (outcome) => {
      // The error's stack would keep the whole migration in memory.
      const [receipt, error] = outcome.ok
        ? [outcome.value, null]
        : [null, toProblem(outcome.error)];
      if (outcomes.has(migrationId)) outcomes.set(migrationId, { receipt, error });
    });
  }

  #reportOf(key: string): MigrationReport {
    const { self, view } = this.#dependencies;
    const migrationId = key.replace(CUTOVER_KEY_SUFFIX, '');
    const status = view.migrations.get(migrationId) ?? null;
    const outcome = this.#outcomeById.get(key);
    if (outcome) return { progress: status, ...outcome };
    if (status === null) throw agentRestartedError(self);
    return reportOfStatus(status, key !== migrationId);
  }

  #ask<T>(message: (done: Completion<T>) => NodeMessage): Steps<T> {
    const { self, node } = this.#dependencies;
    return call((done) => tellCommand(self, node, message(done), done));
  }
}

/** For a migration that another request began, or an earlier agent. A cutover fails if it is held again. */
export function reportOfStatus(status: MigrationStatus, isCutover: boolean): MigrationReport {
  const { phase, hold, receipt, error, reason } = status;
  const refusal = isCutover && hold?.isCuttingOver === false ? hold.problem : null;
  const hasFailed = phase === 'failed' || phase === 'cancelled';
  const failure = error ?? { code: 'ERR_DWCP_CANCELLED', message: reason, hint: null };
  return { progress: status, receipt, error: receipt ? null : hasFailed ? failure : refusal };
}

function agentRestartedError(host: string): DwcpError {
  const what = `the agent of "${host}" restarted during the migration, which may still go on`;
  return new DwcpError('ERR_DWCP_MIGRATION_UNKNOWN', what, {
    hint: 'See its state with: dwcp moves',
  });
}
