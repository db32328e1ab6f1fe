/**
 * Performs the effects of `protocols/placement/plans/orders.ts`: begins, limits and cancels the
 * migrations that plans request from this host.
 */

import type { MigrationReceipt } from '../../api.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { Random } from '../../ports/random.ts';
import { describeThrottle } from '../../protocols/migration/throttle-meter.ts';
import type { StoppedVms } from '../../protocols/placement/cluster.ts';
import {
  convergenceOptionsOf,
  MigrationOrderHandler,
  type Order,
  type OrderEffect,
  type OrderInput,
} from '../../protocols/placement/plans/orders.ts';
import type { PlannedMigrationReport } from '../../protocols/placement/plans/plan-run.ts';
import { trustsPeers } from '../../protocols/vms/procedure.ts';
import { DwcpError, type ErrorCode, failed, succeeded } from '../../util/errors.ts';
import type { ActorContext, ActorRef } from '../host/system.ts';
import { newMigrationIds } from '../ids.ts';
import { mismatchErrorOf } from '../migration/comparison.ts';
import { lowestLimit } from '../node/bandwidth.ts';
import type { NodeMessage } from '../node/messages.ts';
import type { KnownCause } from '../view/causes.ts';
import { type NodeView, toProblem } from '../view/view.ts';

export type MigrationEnded = Extract<OrderInput, { readonly type: 'ended' }>;

export interface OrderExecutorDependencies {
  readonly self: string;
  readonly node: ActorRef<NodeMessage>;
  readonly ownership: Ownership;
  readonly view: NodeView;
  readonly random: Random;
  readonly stoppedVms: StoppedVms;
}

export class MigrationOrderExecutor {
  readonly #dependencies: OrderExecutorDependencies;
  readonly #orderHandler: MigrationOrderHandler;

  constructor(dependencies: OrderExecutorDependencies) {
    const { self, ownership, view, stoppedVms } = dependencies;
    this.#dependencies = dependencies;
    this.#orderHandler = new MigrationOrderHandler({
      self,
      trustsPeers: () => trustsPeers(ownership),
      ownershipOf: (vm) => ownership.get(vm),
      hostOfStoppedVm: (vm) => stoppedVms.find(vm)?.host,
      guest: (vm) =>
        view.guests.get(vm) ??
        [...view.migrations.values()].find(
          ({ guest, side, phase }) =>
            guest === vm && side === 'source' && ['preflight', 'precopy'].includes(phase),
        ),
      isFinishing: (vm) =>
        [...view.migrations.values()].some(
          ({ guest, side, phase, to }) =>
            guest === vm &&
            side === 'source' &&
            phase === 'verifying' &&
            ownership.get(vm)?.owner === to,
        ),
      heldMigrationOf: (vm) => {
        const {
          migrationId = '',
          to = '',
          hold = null,
        } = [...view.migrations.values()].find(
          ({ guest, side, hold }) => guest === vm && side === 'source' && hold !== null,
        ) ?? {};
        const predatesAgentStart = view.recoveredMigrationIds.has(migrationId);
        return hold === null ? undefined : { ...hold, migrationId, to, predatesAgentStart };
      },
      verificationProblemOf: (vm) => {
        const receipt = this.#lastOutgoingReceiptOf(vm);
        return receipt ? toProblem(mismatchErrorOf(receipt)) : null;
      },
    });
  }

  /**
   * Handles a plan's order to migrate a VM, or the end of that migration. Returns the status to
   * report to the host that runs the plan.
   */
  step<M>(input: OrderInput, context: ActorContext<M | MigrationEnded>): PlannedMigrationReport {
    const { effects, report } = this.#orderHandler.step(input);
    for (const effect of effects) this.#perform(effect, input, context);
    if (report.type !== 'moved') return report;
    const receipt = this.#lastOutgoingReceiptOf(input.migration.vm);
    const warnings = receipt === null ? [] : [...describeThrottle(receipt), ...receipt.warnings];
    return warnings.length === 0 ? report : { ...report, warnings };
  }

  /** The result of the VM's last migration from this host. */
  #lastOutgoingReceiptOf(vm: string): MigrationReceipt | null {
    const all = [...this.#dependencies.view.migrations.values()];
    return all.findLast(({ guest, side }) => guest === vm && side === 'source')?.receipt ?? null;
  }

  #perform<M>(effect: OrderEffect, order: Order, context: ActorContext<M | MigrationEnded>): void {
    if (effect.type === 'migrate') return this.#migrate(order, context);
    const { node, view } = this.#dependencies;
    const { maxBandwidth } = order.migration;
    const commandFields = { migrationId: effect.migrationId, done: () => {} };
    switch (effect.type) {
      case 'attribute':
        return view.causes.attributeMigration(effect.migrationId, causeOf(order.migration));
      case 'cancel':
        return context.effect(() => node.tell({ type: 'cancel', ...commandFields }));
      case 'cutover':
        return context.effect(() => node.tell({ type: 'cutover', ...commandFields }));
      case 'giveUp': {
        const reason = new DwcpError(effect.problem.code as ErrorCode, effect.problem.message);
        return context.effect(() => node.tell({ type: 'cancel', reason, ...commandFields }));
      }
      case 'limit': {
        const bytesPerSec = lowestLimit(maxBandwidth, view.settings()['migrations.maxBandwidth']);
        context.effect(() =>
          node.tell({ type: 'setMigrationBandwidth', bytesPerSec, ...commandFields }),
        );
      }
    }
  }

  #migrate<M>({ migration, planner }: Order, context: ActorContext<M | MigrationEnded>): void {
    const done = context.completion<MigrationReceipt>((ended) => {
      const outcome = ended.ok ? succeeded(toProblem(mismatchErrorOf(ended.value))) : ended;
      return { type: 'ended', migration, planner, outcome };
    });
    const { node, view, random } = this.#dependencies;
    const { vm: guestName, to, maxDowntimeMs, disks, mayBeStopped = false } = migration;
    const maxBandwidth = lowestLimit(
      migration.maxBandwidth,
      view.settings()['migrations.maxBandwidth'],
    );
    const holdOptions = migration.hold === 'keep' && { hold: true, allowPostcopy: false };
    const { allowPostcopy, ...convergenceOptions } = convergenceOptionsOf(migration);
    const migrateOptions = {
      ...convergenceOptions,
      ...(allowPostcopy !== undefined && { postcopyDefault: allowPostcopy }),
      ...(maxDowntimeMs > 0 && { maxDowntimeMs }),
      // The VM's own limit may be above the plan's ceiling.
      ...(maxDowntimeMs > (migration.maxDowntimeCeilingMs ?? Infinity) && {
        maxDowntimeCeilingMs: maxDowntimeMs,
      }),
      ...(disks && { disks }),
    };
    // The plan has checked the rules, and may split an affinity group while it migrates its members.
    const options = { to, maxBandwidth, ignoreRules: true, ...migrateOptions, ...holdOptions };
    const ids = newMigrationIds(random);
    view.causes.attributeMigration(ids.migrationId, causeOf(migration));
    // Note that this migration depends on the `prediction` feature flag, so that a rollout of the
    // flag can judge the result. The flag decided which bandwidth estimates the plan used.
    view.flags.evaluateAndRecord('prediction', ids.migrationId);
    context.effect(() => {
      const tellResult = node.tell({
        type: 'migrate',
        guestName,
        options,
        mayBeStopped,
        done,
        ...ids,
      });
      if (tellResult !== 'accepted')
        done(
          failed(
            new DwcpError(
              'ERR_DWCP_LIMIT',
              `the agent of "${this.#dependencies.self}" is overloaded`,
              {
                hint: 'Try again in a few seconds.',
              },
            ),
          ),
        );
    });
  }
}

function causeOf({ operator, planId, reason }: Order['migration']): KnownCause {
  return { via: 'plan', by: operator, planId, reason: reason || null };
}
