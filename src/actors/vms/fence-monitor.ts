/** The actor that tests the fence agents of the other hosts, one at a time. A failure is a warning. */
import type { VmPorts } from '../../ports/vms.ts';
import type { Outcome } from '../../util/errors.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { NodeView } from '../view/view.ts';
import type { FencingParts } from './fencing.ts';

export interface MonitorParts extends Pick<FencingParts, 'known' | 'settings' | 'warn'> {
  readonly monitor: NonNullable<VmPorts['monitorFence']>;
  readonly view: NodeView;
}

type Message =
  | { readonly type: 'round' | 'late' }
  | { readonly type: 'tested'; readonly host: string; readonly outcome: Outcome<void> };

type Context = ActorContext<Message>;

export function fenceMonitorActor(parts: MonitorParts): SpawnOptions<FenceMonitor, Message> {
  return {
    name: 'fence-monitor',
    mailboxLimit: 1,
    initialState: (context) => new FenceMonitor(parts, context),
    behavior: (actor, message, context) => {
      actor.receive(message, context);
      return actor;
    },
    onStop: (actor) => actor.killTest(),
  };
}

class FenceMonitor {
  killTest: () => void = () => {};
  readonly #parts: MonitorParts;
  #untested: string[] = [];

  constructor(parts: MonitorParts, context: Context) {
    this.#parts = parts;
    context.setTimer('next', context.nowUs(), { type: 'round' });
  }

  receive(message: Message, context: Context): void {
    const { known, settings, monitor } = this.#parts;
    if (message.type === 'late') return context.effect(this.killTest);
    if (message.type === 'tested') this.#tested(message.host, message.outcome, context);
    else this.#untested = Object.keys(settings.hosts).filter((host) => host !== known.self);
    const host = this.#untested.shift();
    const after = (ms: number): number => context.nowUs() + ms * 1000;
    if (host === undefined)
      return context.setTimer('next', after(settings.monitorMs), { type: 'round' });
    context.setTimer('next', after(settings.timeoutMs), { type: 'late' });
    const tested = context.completion<void>((outcome) => ({ type: 'tested', host, outcome }));
    context.effect(() => {
      this.killTest = monitor(host, tested);
    });
  }

  #tested(host: string, outcome: Outcome<void>, context: Context): void {
    const { known, view, warn } = this.#parts;
    if (outcome.ok) return void view.fenceWarnings.delete(host);
    const warning = `${known.self} may be unable to fence ${host}; check fencing.hosts.${host}: ${outcome.error.message}`;
    if (!view.fenceWarnings.has(host)) context.effect(() => warn({ host }, warning));
    view.fenceWarnings.set(host, warning);
  }
}
