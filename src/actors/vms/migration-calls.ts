/** The source's part in a migration that a program asks for, on this host or on another. */

import type {
  MigrateOptions,
  MigrationReceipt,
  MigrationStatus,
  MoveCheck,
  Problem,
} from '../../api.ts';
import type { Guarded } from '../../ports/lease.ts';
import type { MigrationRequest } from '../../protocols/vms/procedure.ts';
import { type Completion, DwcpError, type Outcome } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import { call, runStepsWithoutClock, type Steps, trySteps } from '../../util/steps.ts';
import { tellCommand } from '../ask.ts';
import { idsOfMigration } from '../ids.ts';
import type { NodeMessage } from '../node/messages.ts';
import { validateMigrateOptions } from '../options/accept.ts';
import type { PlacementDependencies, SpawnedPlacement } from '../placement/spawn.ts';
import { type NodeView, toProblem } from '../view/view.ts';
import type { WithCause } from './requests.ts';

/** The answer to `follow` and `cancel`. The migration has ended if it has a receipt or an error. */
export interface MigrationReport {
  readonly status: MigrationStatus | null;
  readonly receipt: MigrationReceipt | null;
  readonly error: Problem | null;
}

interface Dependencies extends Pick<PlacementDependencies, 'self' | 'node'> {
  readonly view: NodeView;
  readonly placement: SpawnedPlacement;
}

/** This exceeds what a host can queue. */
const OUTCOMES_MAX = 2_048;

export class MigrationCalls {
  readonly #dependencies: Dependencies;
  /** Of the migrations that other hosts have asked for. Null until the end. */
  readonly #outcomeById = new Map<string, Outcome<MigrationReceipt> | null>();

  constructor(dependencies: Dependencies) {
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

  /** Answers another host with a JSON object. */
  *answer(request: MigrationRequest & WithCause): Steps<string> {
    return JSON.stringify((yield* this.#serve(request)) ?? {});
  }

  *#serve({
    verb,
    vm,
    migrationId,
    optionsJson,
    cause,
  }: MigrationRequest & WithCause): Steps<unknown> {
    const options = (): MigrateOptions & Guarded =>
      validateMigrateOptions(Object(readJson(optionsJson)));
    switch (verb) {
      case 'check':
        return yield* this.check(vm, migrationId, options());
      case 'begin':
        if (cause) this.#dependencies.view.causes.attributeMigration(migrationId, cause);
        return this.#begin(vm, migrationId, options());
      case 'cutover':
        return yield* this.steer(verb, migrationId);
      case 'cancel':
        yield* trySteps(this.steer(verb, migrationId));
        return this.#reportOf(migrationId);
      case 'follow':
        return this.#reportOf(migrationId);
    }
  }

  #begin(vm: string, migrationId: string, options: MigrateOptions & Guarded): void {
    const outcomes = this.#outcomeById;
    if (outcomes.has(migrationId)) return;
    const [oldest = ''] = outcomes.keys();
    if (outcomes.size >= OUTCOMES_MAX) outcomes.delete(oldest);
    outcomes.set(migrationId, null);
    runStepsWithoutClock(this.migrate(vm, migrationId, options), (outcome) => {
      if (outcomes.has(migrationId)) outcomes.set(migrationId, outcome);
    });
  }

  #reportOf(migrationId: string): MigrationReport {
    const { self, view } = this.#dependencies;
    const status = view.migrations.get(migrationId) ?? null;
    const outcome = this.#outcomeById.get(migrationId);
    if (outcome === null) return { status, receipt: null, error: null };
    if (outcome?.ok) return { status, receipt: outcome.value, error: null };
    if (outcome) return { status, receipt: null, error: toProblem(outcome.error) };
    // This agent has restarted, and may be continuing the migration.
    if (status === null) throw agentRestartedError(self);
    const hasFailed = status.phase === 'failed' || status.phase === 'cancelled';
    return { status, receipt: status.receipt, error: hasFailed ? status.error : null };
  }

  #ask<T>(message: (done: Completion<T>) => NodeMessage): Steps<T> {
    const { self, node } = this.#dependencies;
    return call((done) => tellCommand(self, node, message(done), done));
  }
}

export function agentRestartedError(host: string): DwcpError {
  const what = `the agent of "${host}" restarted during the migration, which may still go on`;
  return new DwcpError('ERR_DWCP_MIGRATION_UNKNOWN', what, {
    hint: 'See its state with: dwcp moves',
  });
}
