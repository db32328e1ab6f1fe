/** The actor of `FenceDeviceTrust`. It tests the other hosts' fence devices, and stores the verdicts. */

import type { Storage, StoredRecord } from '../../ports/storage.ts';
import type { PowerState, VmHostServices } from '../../ports/vms.ts';
import type {
  FenceDeviceEffect,
  FenceDeviceInput,
  FenceDeviceTrust,
} from '../../protocols/vms/fence-device-trust.ts';
import { nextAlignedTickUs } from '../../util/aligned-ticks.ts';
import type { Outcome } from '../../util/errors.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { NodeView } from '../view/view.ts';
import type { FencingDependencies } from './fencing.ts';

export interface FenceMonitorDependencies
  extends Pick<FencingDependencies, 'knowledge' | 'settings' | 'warn'> {
  readonly trust: FenceDeviceTrust;
  readonly check: NonNullable<VmHostServices['checkFenceDevice']>;
  readonly storage: Storage;
  readonly view: NodeView;
}

type Message =
  | { readonly type: 'poll' | 'late' }
  | { readonly type: 'read'; readonly outcome: Outcome<readonly StoredRecord[]> }
  | { readonly type: 'tested'; readonly host: string; readonly outcome: Outcome<PowerState> };

type Context = ActorContext<Message>;

const DISTRUST_KEY_PREFIX = 'distrusted-fence/';
const POLL_INTERVAL_US = 1_000_000;

export function fenceMonitorActor(
  dependencies: FenceMonitorDependencies,
): SpawnOptions<FenceMonitor, Message> {
  return {
    name: 'fence-monitor',
    mailboxLimit: 1,
    initialState: (context) => new FenceMonitor(dependencies, context),
    behavior: receive,
    onStop: (actor) => actor.killRunningFenceTest(),
  };
}

class FenceMonitor {
  killRunningFenceTest: () => void = () => {};
  readonly #dependencies: FenceMonitorDependencies;

  constructor(dependencies: FenceMonitorDependencies, context: Context) {
    const { view, trust } = dependencies;
    this.#dependencies = dependencies;
    view.failingFenceAgents = () => [
      ...new Set([...view.fenceWarningByHost.keys(), ...trust.distrustReasons.keys()]),
    ];
    const onRead = context.completion<readonly StoredRecord[]>((outcome) => ({
      type: 'read',
      outcome,
    }));
    context.effect(() => dependencies.storage.list(DISTRUST_KEY_PREFIX, onRead));
  }

  receive(message: Message, context: Context): void {
    const nowUs = context.nowUs();
    switch (message.type) {
      case 'late':
        return context.effect(this.killRunningFenceTest);
      case 'poll':
        return this.#step({ type: 'poll', nowUs }, context);
      case 'read':
        return this.#step(
          { type: 'restored', reasons: this.#reasonsOf(message.outcome), nowUs },
          context,
        );
      case 'tested':
        context.cancelTimer('late');
        this.#warnOfFailedTest(message.host, message.outcome, context);
        return this.#step({ ...message, nowUs }, context);
    }
  }

  #step(input: FenceDeviceInput, context: Context): void {
    context.setTimer('poll', nextAlignedTickUs(input.nowUs, POLL_INTERVAL_US), { type: 'poll' });
    for (const effect of this.#dependencies.trust.step(input)) this.#perform(effect, context);
  }

  #perform(effect: FenceDeviceEffect, context: Context): void {
    const { knowledge, settings, check, storage, warn } = this.#dependencies;
    const { host } = effect;
    const key = DISTRUST_KEY_PREFIX + host;
    const onStored = (stored: Outcome<void>): void => {
      if (!stored.ok)
        warn({ host }, `cannot store the test of a fence device: ${stored.error.message}`);
    };
    switch (effect.type) {
      case 'trust':
        return context.effect(() => storage.remove(key, onStored));
      case 'distrust':
        return context.effect(() => {
          warn({ host }, describeDistrust(knowledge.self, host, effect.reason));
          storage.put(key, new TextEncoder().encode(effect.reason), onStored);
        });
      case 'test': {
        context.setTimer('late', context.nowUs() + settings.timeoutMs * 1000, { type: 'late' });
        const onTested = context.completion<PowerState>((outcome) => ({
          type: 'tested',
          host,
          outcome,
        }));
        return context.effect(() => {
          this.killRunningFenceTest = check(host, onTested);
        });
      }
    }
  }

  /** If the records are unreadable, any device may be among them. */
  #reasonsOf(records: Outcome<readonly StoredRecord[]>): ReadonlyMap<string, string> {
    if (!records.ok) {
      const reason = `the last test of its fence device is unreadable: ${records.error.message}`;
      return new Map(Object.keys(this.#dependencies.settings.hosts).map((host) => [host, reason]));
    }
    return new Map(
      records.value.map(({ key, value }) => [
        key.slice(DISTRUST_KEY_PREFIX.length),
        new TextDecoder().decode(value),
      ]),
    );
  }

  #warnOfFailedTest(host: string, outcome: Outcome<PowerState>, context: Context): void {
    const { knowledge, view, warn } = this.#dependencies;
    if (outcome.ok) return void view.fenceWarningByHost.delete(host);
    const warning = `${knowledge.self} may be unable to fence ${host}; check fencing.hosts.${host}: ${outcome.error.message}`;
    if (!view.fenceWarningByHost.has(host)) context.effect(() => warn({ host }, warning));
    view.fenceWarningByHost.set(host, warning);
  }
}

export function describeDistrust(self: string, host: string, reason: string): string {
  return `${self} will not fence ${host}, whose VMs therefore cannot fail over: ${reason}. Fix fencing.hosts.${host}, or the device's cables`;
}
