/**
 * The actor that starts this host's autostart VMs after a reboot, one at a time. It keeps trying,
 * because the quorum, the storage or libvirtd may come up later than the agent.
 */
import { Autostart } from '../../protocols/vms/autostart.ts';
import type { HostKnowledge, VmCore } from '../../protocols/vms/procedure.ts';
import type { Completion, DwcpError, Outcome } from '../../util/errors.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { LostVms } from '../node/custody/lost-vms.ts';
import type { FencingParts } from './fencing.ts';

export interface AutostartParts extends Pick<FencingParts, 'warn'> {
  readonly known: HostKnowledge;
  readonly lost: LostVms;
  /** Receives the last failure of each VM that still waits. */
  readonly obstacles: Map<string, DwcpError>;
  /** False while the log is being replayed, when definitions may still be missing. */
  readonly hasCaughtUp: () => boolean;
  readonly run: (core: VmCore<void>, done: Completion<void>) => void;
}

export type AutostartNews =
  | { readonly type: 'look' }
  | { readonly type: 'tried'; readonly vm: string; readonly outcome: Outcome<void> };

type Context = ActorContext<AutostartNews>;

interface Failure {
  readonly pauseUs: number;
  readonly againUs: number;
}

const LOOK_EVERY_US = 1_000_000;
const PAUSE_MAX_US = 60_000_000;
const MOUNT_PAUSE_MAX_US = 5_000_000;
const MEET_HOSTS_US = 15_000_000;
const MAILBOX_LIMIT = 4_096;

export function autostartActor(parts: AutostartParts): SpawnOptions<Autostarts, AutostartNews> {
  return {
    name: 'autostart',
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => new Autostarts(parts, context),
    behavior: (actor, news, context) => {
      actor.receive(news, context);
      return actor;
    },
  };
}

class Autostarts {
  readonly #parts: AutostartParts;
  readonly #failures = new Map<string, Failure>();
  readonly #startedUs: number;
  #isBusy = false;

  constructor(parts: AutostartParts, context: Context) {
    this.#parts = parts;
    this.#startedUs = context.nowUs();
    parts.lost.onLost = context.listener<string>(() => ({ type: 'look' }));
    context.effect(() => parts.lost.read());
    lookLater(context);
  }

  receive(news: AutostartNews, context: Context): void {
    const { lost, known, hasCaughtUp, obstacles } = this.#parts;
    if (news.type === 'tried') this.#tried(news.vm, news.outcome, context);
    // An autostart VM that is not due keeps its note for the next boot.
    const open = lost.list().filter((vm) => lost.isDue(vm) || !known.hasAutostart(vm));
    for (const table of [this.#failures, obstacles]) {
      for (const vm of table.keys()) if (!open.includes(vm)) table.delete(vm);
    }
    if (known.isShuttingDown()) return;
    if (open.length > 0) lookLater(context);
    // The longest overdue goes first, or VMs whose attempts are slow could starve the others.
    const dueUs = (vm: string): number => this.#failures.get(vm)?.againUs ?? 0;
    const vm = open
      .sort((a, b) => dueUs(a) - dueUs(b))
      .find((each) => dueUs(each) <= context.nowUs());
    if (vm === undefined || this.#isBusy || !hasCaughtUp()) return;
    if (known.hasAutostart(vm) && this.#awaitsHosts(context)) return;
    this.#isBusy = true;
    const tried = context.completion<void>((outcome) => ({ type: 'tried', vm, outcome }));
    context.effect(() =>
      known.hasAutostart(vm) ? this.#start(vm, tried) : lost.forget(vm, tried),
    );
  }

  /**
   * Hosts that missed a forced recovery and return together may have their old quorum. The wait
   * lets them reach a survivor, which stops them, before they start a VM that now runs there.
   */
  #awaitsHosts(context: Context): boolean {
    const { self, log, isLinked } = this.#parts.known;
    const isMet = ({ host }: { readonly host: string }): boolean => host === self || isLinked(host);
    return context.nowUs() - this.#startedUs < MEET_HOSTS_US && !log().hosts.list().every(isMet);
  }

  #start(vm: string, done: Completion<void>): void {
    const { lost, known, run } = this.#parts;
    // The VM may end again as soon as it has started, and then has a new note that is not due.
    run(new Autostart(vm, known), (ended) =>
      ended.ok && lost.isDue(vm) ? lost.forget(vm, done) : done(ended),
    );
  }

  #tried(vm: string, outcome: Outcome<void>, context: Context): void {
    const { warn, obstacles } = this.#parts;
    this.#isBusy = false;
    if (outcome.ok) return;
    const { code, message, hint } = outcome.error;
    const before = this.#failures.get(vm);
    const pauseMaxUs = code === 'ERR_DWCP_NOT_MOUNTED' ? MOUNT_PAUSE_MAX_US : PAUSE_MAX_US;
    const pauseUs = Math.min(pauseMaxUs, 2 * (before?.pauseUs ?? LOOK_EVERY_US));
    this.#failures.set(vm, { pauseUs, againUs: context.nowUs() + pauseUs });
    if (message === obstacles.get(vm)?.message) return;
    obstacles.set(vm, outcome.error);
    context.effect(() => warn({ vm, hint }, `autostart failed and will be retried: ${message}`));
  }
}

function lookLater(context: Context): void {
  context.setTimer('look', context.nowUs() + LOOK_EVERY_US, { type: 'look' });
}
