/** The actor that tests the fence agents of the other hosts, one at a time. A failure is a warning. */
import type { VmHostServices } from '../../ports/vms.ts';
import type { Outcome } from '../../util/errors.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { NodeView } from '../view/view.ts';
import type { FencingDependencies } from './fencing.ts';

export interface FenceMonitorDependencies
  extends Pick<FencingDependencies, 'knowledge' | 'settings' | 'warn'> {
  readonly monitor: NonNullable<VmHostServices['checkFenceDevice']>;
  readonly view: NodeView;
}

type Message =
  | { readonly type: 'round' | 'late' }
  | { readonly type: 'tested'; readonly host: string; readonly outcome: Outcome<void> };

type Context = ActorContext<Message>;

export function fenceMonitorActor(
  dependencies: FenceMonitorDependencies,
): SpawnOptions<FenceMonitor, Message> {
  return {
    name: 'fence-monitor',
    mailboxLimit: 1,
    initialState: (context) => new FenceMonitor(dependencies, context),
    behavior: (actor, message, context) => {
      actor.receive(message, context);
      return actor;
    },
    onStop: (actor) => actor.killRunningFenceTest(),
  };
}

class FenceMonitor {
  killRunningFenceTest: () => void = () => {};
  readonly #dependencies: FenceMonitorDependencies;
  #untestedHosts: string[] = [];

  constructor(dependencies: FenceMonitorDependencies, context: Context) {
    this.#dependencies = dependencies;
    context.setTimer('next', context.nowUs(), { type: 'round' });
  }

  receive(message: Message, context: Context): void {
    const { knowledge, settings, monitor } = this.#dependencies;
    if (message.type === 'late') return context.effect(this.killRunningFenceTest);
    if (message.type === 'tested') this.#onTestResult(message.host, message.outcome, context);
    else
      this.#untestedHosts = Object.keys(settings.hosts).filter((host) => host !== knowledge.self);
    const host = this.#untestedHosts.shift();
    const deadlineUsAfter = (ms: number): number => context.nowUs() + ms * 1000;
    if (host === undefined)
      return context.setTimer('next', deadlineUsAfter(settings.monitorMs), { type: 'round' });
    context.setTimer('next', deadlineUsAfter(settings.timeoutMs), { type: 'late' });
    const onTestDone = context.completion<void>((outcome) => ({ type: 'tested', host, outcome }));
    context.effect(() => {
      this.killRunningFenceTest = monitor(host, onTestDone);
    });
  }

  #onTestResult(host: string, outcome: Outcome<void>, context: Context): void {
    const { knowledge, view, warn } = this.#dependencies;
    if (outcome.ok) return void view.fenceWarningByHost.delete(host);
    const warning = `${knowledge.self} may be unable to fence ${host}; check fencing.hosts.${host}: ${outcome.error.message}`;
    if (!view.fenceWarningByHost.has(host)) context.effect(() => warn({ host }, warning));
    view.fenceWarningByHost.set(host, warning);
  }
}
