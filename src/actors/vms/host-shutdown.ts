/** The actor that announces this host's shutdown, and performs the effects of `HostShutdown`. */

import type { Ownership } from '../../ports/group/ownership.ts';
import type { Plan } from '../../ports/placement.ts';
import type { ShutdownOptions, ShutdownProgress } from '../../ports/shutdown.ts';
import type { SettingValues } from '../../protocols/settings/table.ts';
import {
  HostShutdown,
  type LocalVm,
  type OpenMigration,
  type ShutdownEffect,
  type ShutdownInput,
} from '../../protocols/vms/host-shutdown.ts';
import type { HostKnowledge } from '../../protocols/vms/procedure.ts';
import { type Completion, DwcpError, type Outcome, succeeded } from '../../util/errors.ts';
import { tellOrFail } from '../calls.ts';
import type { ClusterEvents } from '../events/cluster-events.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, ActorRef, SpawnOptions } from '../host/system.ts';
import type { NodeMessage } from '../node/messages.ts';
import type { SpawnedPlacement } from '../placement/spawn.ts';
import type { NodeView } from '../view/view.ts';
import type { VmAdopter } from './adoption.ts';
import type { FencingDependencies } from './fencing.ts';

export interface ShutdownDependencies extends Pick<FencingDependencies, 'warn'> {
  readonly self: string;
  readonly lastKnownSettings: () => SettingValues;
  readonly view: NodeView;
  readonly events: Pick<ClusterEvents, 'lookNow'>;
  readonly node: ActorRef<NodeMessage>;
  readonly adoption: VmAdopter;
  readonly ownership: Ownership;
  /** This host's domains that may have a QEMU, and that `view` does not show yet. */
  readonly unlistedDomains: () => readonly string[];
  /** Whether libvirt's own settings ask to save domains instead of shutting them down. */
  readonly savesDomains: () => boolean;
  /** Brings the log up to date with a domain, so that no other host starts one that has saved memory. */
  readonly reconcileDomain: (vm: string, done: Completion<void>) => void;
  /** Tells the log which domains this host has. It gives up after a moment. */
  readonly reportDeparture: (done: Completion<void>) => void;
  readonly log: HostKnowledge['log'];
  /** For a parked VM that never runs again. */
  readonly leaveGuard: (vm: string, done: Completion<void>) => void;
  readonly placement: SpawnedPlacement;
}

export type ShutdownMessage =
  | ({ readonly type: 'prepare'; readonly done: Completion<ShutdownProgress> } & ShutdownOptions)
  | { readonly type: 'poll' | 'flush' | 'settled' }
  | { readonly type: 'saveEnded'; readonly vm: string; readonly outcome: Outcome<void> }
  | { readonly type: 'planned'; readonly outcome: Outcome<Plan> };

type Context = ActorContext<ShutdownMessage>;

const POLL_INTERVAL_US = 250_000;
const LOG_CATCH_UP_TIMEOUT_MS = 3_000;
const EVACUATION_OPERATOR_NAME = 'shutdown';
/** For actions that the core repeats until they show an effect. */
const IGNORE_OUTCOME = (): void => {};

export function shutdownActor(
  dependencies: ShutdownDependencies,
): SpawnOptions<ShutdownActor, ShutdownMessage> {
  return {
    name: 'shutdown',
    mailboxLimit: 64,
    initialState: () => new ShutdownActor(dependencies),
    behavior: receive,
  };
}

class ShutdownActor {
  readonly #dependencies: ShutdownDependencies;
  #core: HostShutdown | null = null;
  #isPowerOff = false;
  readonly #saveByVm = new Map<string, 'running' | 'saved' | 'failed'>();
  #evacuation: Pick<Plan, 'id'> | 'planning' | null = null;

  constructor(dependencies: ShutdownDependencies) {
    this.#dependencies = dependencies;
  }

  receive(message: ShutdownMessage, context: Context): void {
    this.#core ??= this.#begin(context);
    const core = this.#core;
    if (message.type === 'planned') return this.#onPlanned(message.outcome, context);
    if (message.type === 'saveEnded')
      return this.#onSaveEnded(message.vm, message.outcome, context);
    if (message.type === 'flush') {
      const onCaughtUp = context.completion<unknown>(() => ({ type: 'settled' }));
      const { reportDeparture } = this.#dependencies;
      return context.effect(() =>
        this.#catchUpLog((caughtUp) =>
          caughtUp.ok ? reportDeparture(onCaughtUp) : onCaughtUp(caughtUp),
        ),
      );
    }
    if (message.type === 'prepare') this.#isPowerOff = message.isPowerOff === true;
    const effects = core.step(message.type === 'settled' ? 'settled' : this.#poll(context));
    const { progress } = core;
    const finalPhase = this.#isPowerOff ? 'poweringOff' : 'rebooting';
    context.effect(() => {
      this.#dependencies.view.announceShutdown(progress.isOver ? finalPhase : 'stoppingVms');
      if (progress.isOver) this.#dependencies.events.lookNow();
    });
    for (const effect of effects) this.#perform(effect, context);
    if (message.type === 'prepare') context.effect(() => message.done(succeeded(progress)));
  }

  #begin(context: Context): HostShutdown {
    const settings = this.#dependencies.lastKnownSettings();
    const { 'shutdown.vms': vms, 'shutdown.timeoutMs': timeoutMs } = settings;
    return new HostShutdown({ vms, timeoutMs }, context.nowUs());
  }

  #poll(context: Context): ShutdownInput {
    const { view, adoption } = this.#dependencies;
    const nowUs = context.nowUs();
    context.setTimer('poll', nowUs + POLL_INTERVAL_US, { type: 'poll' });
    // A kept copy never ends by itself, and has nothing to shut down.
    const guests = [...view.guests.values()].filter(({ name }) => !view.isKeptCopy(name));
    const save = this.#dependencies.savesDomains() ? 'atOnce' : 'insteadOfKill';
    const managedVms = guests.map(({ name, state, isDomain }): LocalVm => {
      const stage = this.#saveByVm.get(name);
      const isStoppable = state === 'running' || state === 'paused';
      if (!isStoppable || stage === 'running' || stage === 'saved') return { name, state: 'other' };
      return { name, state, ...(isDomain && stage !== 'failed' && { save }) };
    });
    const unlistedDomains = this.#dependencies.unlistedDomains();
    const otherVms = [
      ...view.unresponsivePidByVm.keys(),
      ...adoption.opening,
      ...unlistedDomains,
      ...[...this.#saveByVm].flatMap(([vm, stage]) => (stage === 'running' ? vm : [])),
    ].map((name): LocalVm => ({ name, state: 'other' }));
    const migrations = view
      .unfinishedMigrations()
      .map(({ migrationId, guest, side }): OpenMigration => {
        return {
          migrationId,
          vm: guest,
          isLeaving: side === 'source' && !view.isHeld(migrationId),
        };
      });
    return {
      nowUs,
      vms: [...managedVms, ...otherVms],
      migrations,
      plannedEvacuations: this.#vmsLeftToEvacuate(),
    };
  }

  #vmsLeftToEvacuate(): ShutdownInput['plannedEvacuations'] {
    const evacuation = this.#evacuation;
    if (evacuation === 'planning') return evacuation;
    const plan = this.#dependencies.placement.plans.list().find(({ id }) => id === evacuation?.id);
    const unfinishedMigrations = plan?.moves.filter(
      ({ state }) => state === 'waiting' || state === 'moving',
    );
    return unfinishedMigrations?.map(({ vm }) => vm) ?? [];
  }

  #perform(effect: ShutdownEffect, context: Context): void {
    const { self, node, warn } = this.#dependencies;
    switch (effect.type) {
      case 'evacuate':
        return this.#evacuate(context);
      case 'endEvacuation':
        return this.#endEvacuation(context);
      case 'cancel':
        return context.effect(() =>
          node.tell({ ...effect, reason: cancelledByShutdownError(self), done: IGNORE_OUTCOME }),
        );
      case 'log':
        return context.effect(() => warn({ vm: effect.vm }, effect.message));
      case 'settle':
        // The last VM is unregistered only once its record has left the disk.
        return context.setTimer('flush', context.nowUs() + POLL_INTERVAL_US, { type: 'flush' });
      case 'resume':
        return context.effect(() => this.#resume(effect.vm));
      case 'save':
        return this.#save(effect.vm, context);
      case 'pressButton':
      case 'kill': {
        const stop = { guestName: effect.vm, force: effect.type === 'kill', isHostShutdown: true };
        return context.effect(() =>
          node.tell({ type: 'stopGuest', ...stop, done: IGNORE_OUTCOME }),
        );
      }
    }
  }

  #save(vm: string, context: Context): void {
    const { node, reconcileDomain, log, leaveGuard } = this.#dependencies;
    this.#saveByVm.set(vm, 'running');
    const ended = context.completion<void>((outcome) => ({ type: 'saveEnded', vm, outcome }));
    const done: Completion<void> = (saved) => reconcileDomain(vm, () => ended(saved));
    const cluster = log().format.hasPreviousEpochs ? log().upgrade.identity : null;
    const ifParked = cluster === null ? null : { cluster, leaveGuard: leaveGuard.bind(null, vm) };
    context.effect(() =>
      tellOrFail(node, { type: 'saveGuest', guestName: vm, ifParked, done }, ended),
    );
  }

  #onSaveEnded(vm: string, outcome: Outcome<void>, context: Context): void {
    this.#saveByVm.set(vm, outcome.ok ? 'saved' : 'failed');
    const what = outcome.ok
      ? `"${vm}" was saved, and continues once this host is back, unless it has failed over by then`
      : `cannot save "${vm}": ${outcome.error.message}`;
    context.effect(() => this.#dependencies.warn({ vm }, what));
  }

  #resume(vm: string): void {
    const resume = { guestName: vm, isHostShutdown: true, done: IGNORE_OUTCOME } as const;
    this.#catchUpLog(
      ({ ok }) => ok && this.#dependencies.node.tell({ type: 'resumeGuest', ...resume }),
    );
  }

  #catchUpLog(done: Completion<unknown>): void {
    const { self, ownership } = this.#dependencies;
    ownership.propose([{ type: 'barrier', host: self }], LOG_CATCH_UP_TIMEOUT_MS, done);
  }

  #evacuate(context: Context): void {
    const { self, placement } = this.#dependencies;
    this.#evacuation = 'planning';
    // Whatever drain.disks says: a disk's copy could use up the time that the other VMs need.
    const goal = { type: 'evacuate', subject: self, usesReserve: true, disks: 'shared' } as const;
    const done = context.completion<Plan>((outcome) => ({ type: 'planned', outcome }));
    const runPlan: Completion<Plan> = (plan) => {
      if (!plan.ok) return done(plan);
      tellOrFail(
        placement.actor,
        { type: 'run', planId: plan.value.id, operator: EVACUATION_OPERATOR_NAME, done },
        done,
      );
    };
    context.effect(() =>
      tellOrFail(placement.actor, { type: 'propose', goal, done: runPlan }, done),
    );
  }

  #onPlanned(outcome: Outcome<Plan>, context: Context): void {
    const { warn } = this.#dependencies;
    const isAbandoned = this.#evacuation === null;
    this.#evacuation = outcome.ok ? outcome.value : null;
    if (isAbandoned) return this.#endEvacuation(context);
    if (outcome.ok) return;
    context.effect(() =>
      warn({}, `cannot evacuate, so the VMs shut down: ${outcome.error.message}`),
    );
  }

  /** A plan that is left running would continue after the reboot. */
  #endEvacuation(context: Context): void {
    const { placement, warn } = this.#dependencies;
    const evacuation = this.#evacuation;
    this.#evacuation = null;
    if (evacuation === null || evacuation === 'planning') return;
    const done: Completion<Plan> = (plan) => {
      for (const [vm, why] of plan.ok ? vmsNotEvacuated(plan.value) : []) {
        warn({ vm }, `"${vm}" shuts down, because it did not migrate: ${why}`);
      }
    };
    context.effect(() => placement.actor.tell({ type: 'stop', planId: evacuation.id, done }));
  }
}

function vmsNotEvacuated({
  stays,
  moves: migrations,
}: Plan): readonly (readonly [vm: string, why: string])[] {
  const unmigrated = migrations.filter(({ state }) => state !== 'moved');
  return [
    ...stays.map(({ vm, refusals }) => [vm, refusals[0]?.reason ?? 'no host answers'] as const),
    ...unmigrated.map(({ vm, problem }) => [vm, problem?.message ?? 'it took too long'] as const),
  ];
}

function cancelledByShutdownError(host: string): DwcpError {
  const what = `the migration was cancelled, because "${host}" is shutting down`;
  return new DwcpError('ERR_DWCP_CANCELLED', what, { hint: 'Repeat it once that host is back.' });
}
