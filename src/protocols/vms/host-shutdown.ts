/**
 * Clears a host of its VMs before it shuts down. Each step compares what is still here with the
 * time that has passed, so an action that failed is simply repeated. Stopping needs no quorum.
 */
import type { ShutdownProgress, ShutdownSettings } from '../../ports/shutdown.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';

export interface LocalVm {
  readonly name: string;
  /** `other` while the VM is being started or saved, does not answer, or is frozen for a switchover. */
  readonly state: 'running' | 'paused' | 'other';
  /** When its memory is saved for its next start. Absent if it cannot be, or an attempt has failed. */
  readonly save?: 'atOnce' | 'insteadOfKill';
}

export interface OpenMigration {
  readonly migrationId: string;
  readonly vm: string;
  /** It takes the VM away from this host, and waits for no cutover. */
  readonly isLeaving: boolean;
}

export interface ShutdownInput {
  readonly nowUs: number;
  readonly vms: readonly LocalVm[];
  readonly migrations: readonly OpenMigration[];
  /** The VMs that the evacuation still means to migrate. */
  readonly plannedEvacuations: readonly string[] | 'planning';
}

export type ShutdownEffect =
  | { readonly type: 'evacuate' | 'endEvacuation' }
  | { readonly type: 'cancel'; readonly migrationId: string }
  /** `resume` must act only once a quorum has confirmed that this host still owns the VM. */
  | { readonly type: 'resume' | 'pressButton' | 'save' | 'kill'; readonly vm: string }
  | { readonly type: 'log'; readonly vm: string; readonly message: string }
  /** Gives the log a moment to record the stops. Answered by `settled`, with or without a quorum. */
  | { readonly type: 'settle' };

type Phase = 'announcing' | 'evacuating' | 'stopping' | 'settling' | 'over';

/** A failover that had already claimed its VM may still start it, which leads back to `stopping`. */
const TRANSITIONS: Transitions<Phase> = {
  announcing: ['evacuating', 'stopping'],
  evacuating: ['stopping'],
  stopping: ['settling'],
  settling: ['over'],
  over: ['stopping'],
};

/** Hosts that shut down together must hear of each other before they choose destinations. */
const PEER_SHUTDOWN_NOTICE_WAIT_US = 2_000_000;
/** A guest that is still booting misses its power button. */
const ACTION_REPEAT_INTERVAL_US = 3_000_000;
/**
 * The wait for what may never happen: that a paused VM runs, that a stalled evacuation continues,
 * that an operator's migration ends, or that a killed process exits.
 */
const STALL_GRACE_MAX_US = 30_000_000;

interface StopProgress {
  readonly requestedAtUs: number;
  lastSeenRunningAtUs: number;
}

export class HostShutdown {
  readonly #phases: PhaseMachine<Phase>;
  readonly #beganUs: number;
  readonly #timeoutUs: number;
  readonly #stallGraceUs: number;
  readonly #stopProgressByVm = new Map<string, StopProgress>();
  readonly #killedVms = new Set<string>();
  /** When each action may be repeated. */
  readonly #nextRepeatUsByAction = new Map<string, number>();
  /** Outgoing migrations are cancelled after this. */
  readonly #evacuationDeadlineUs: number;
  #lastEvacuationActivityUs: number;
  /** A save may outlast the other deadlines. */
  #saveDeadlineUs = 0;
  #remainingVms: readonly string[] = [];

  constructor({ vms, timeoutMs }: ShutdownSettings, nowUs: number) {
    const shouldMigrateVms = vms === 'migrate';
    this.#phases = new PhaseMachine(
      'the shutdown',
      TRANSITIONS,
      shouldMigrateVms ? 'announcing' : 'stopping',
    );
    this.#beganUs = nowUs;
    this.#lastEvacuationActivityUs = nowUs;
    this.#timeoutUs = timeoutMs * 1000;
    this.#stallGraceUs = Math.min(STALL_GRACE_MAX_US, this.#timeoutUs);
    this.#evacuationDeadlineUs = nowUs + (shouldMigrateVms ? this.#timeoutUs : this.#stallGraceUs);
  }

  get progress(): ShutdownProgress {
    const isOver = this.#phases.is('over');
    return { isOver, remaining: this.#remainingVms, killed: [...this.#killedVms] };
  }

  step(input: ShutdownInput | 'settled'): readonly ShutdownEffect[] {
    if (input === 'settled') return this.#enter('over');
    const { nowUs, vms, migrations } = input;
    const names = [...vms.map(({ name }) => name), ...migrations.map(({ vm }) => vm)];
    this.#remainingVms = [...new Set(names)];
    const cancelEffects = migrations
      .filter(({ isLeaving }) => !isLeaving || nowUs >= this.#evacuationDeadlineUs)
      .flatMap(({ migrationId }) =>
        this.#emitUnlessRateLimited({ type: 'cancel', migrationId }, nowUs),
      );
    const stopEffects = vms
      .filter((vm) => this.#staysOnHost(vm, input))
      .flatMap((vm) => this.#stop(vm, nowUs));
    return [...this.#advance(input), ...cancelEffects, ...stopEffects];
  }

  #advance({ nowUs, migrations, plannedEvacuations }: ShutdownInput): readonly ShutdownEffect[] {
    const isEmpty = this.#remainingVms.length === 0;
    const isPastDeadline =
      nowUs >=
      Math.max(this.#evacuationDeadlineUs + this.#timeoutUs, this.#saveDeadlineUs) +
        this.#stallGraceUs;
    switch (this.#phases.current) {
      case 'announcing':
        if (isEmpty) return this.#enter('stopping');
        if (nowUs < this.#beganUs + PEER_SHUTDOWN_NOTICE_WAIT_US) return [];
        return this.#enter('evacuating', { type: 'evacuate' });
      case 'evacuating': {
        const isBusy =
          plannedEvacuations === 'planning' || migrations.some(({ isLeaving }) => isLeaving);
        if (isBusy) this.#lastEvacuationActivityUs = nowUs;
        const untilUs = Math.min(
          this.#evacuationDeadlineUs,
          this.#lastEvacuationActivityUs + this.#stallGraceUs,
        );
        if (nowUs < untilUs && (plannedEvacuations === 'planning' || plannedEvacuations.length > 0))
          return [];
        return this.#enter('stopping', { type: 'endEvacuation' });
      }
      case 'stopping':
        return isEmpty || isPastDeadline ? this.#enter('settling', { type: 'settle' }) : [];
      case 'settling':
        return [];
      case 'over':
        return isEmpty || isPastDeadline ? [] : this.#enter('stopping');
    }
  }

  /** A frozen VM is never touched: only its migration's outcome says whether it may run. */
  #staysOnHost(
    { name, state }: LocalVm,
    { migrations, plannedEvacuations }: ShutdownInput,
  ): boolean {
    if (state === 'other') return false;
    if (this.#phases.is('announcing') || migrations.some(({ vm }) => vm === name)) return false;
    return (
      !this.#phases.is('evacuating') ||
      (plannedEvacuations !== 'planning' && !plannedEvacuations.includes(name))
    );
  }

  #stop({ name: vm, state, save }: LocalVm, nowUs: number): readonly ShutdownEffect[] {
    const stopping = this.#stopProgressByVm.get(vm) ?? {
      requestedAtUs: nowUs,
      lastSeenRunningAtUs: nowUs,
    };
    this.#stopProgressByVm.set(vm, stopping);
    if (state === 'running') stopping.lastSeenRunningAtUs = nowUs;
    const isPastDeadline = nowUs >= stopping.requestedAtUs + this.#timeoutUs;
    const mayStillShutDown =
      !isPastDeadline && nowUs < stopping.lastSeenRunningAtUs + this.#stallGraceUs;
    if (save === 'atOnce' || (save === 'insteadOfKill' && !mayStillShutDown)) {
      this.#saveDeadlineUs = nowUs + this.#timeoutUs;
      return [{ type: 'save', vm }];
    }
    if (mayStillShutDown) {
      return this.#emitUnlessRateLimited(
        { type: state === 'paused' ? 'resume' : 'pressButton', vm },
        nowUs,
      );
    }
    const kill = this.#emitUnlessRateLimited({ type: 'kill', vm }, nowUs);
    if (this.#killedVms.has(vm)) return kill;
    this.#killedVms.add(vm);
    const why = isPastDeadline
      ? `did not shut down within ${this.#timeoutUs / 1e6} s (shutdown.timeoutMs)`
      : 'is paused and could not be resumed to shut down';
    return [{ type: 'log', vm, message: `"${vm}" ${why}, so it is killed` }, ...kill];
  }

  #emitUnlessRateLimited(action: ShutdownEffect, nowUs: number): readonly ShutdownEffect[] {
    const key = JSON.stringify(action);
    if (nowUs < (this.#nextRepeatUsByAction.get(key) ?? nowUs)) return [];
    this.#nextRepeatUsByAction.set(key, nowUs + ACTION_REPEAT_INTERVAL_US);
    return [action];
  }

  #enter(phase: Phase, ...effects: readonly ShutdownEffect[]): readonly ShutdownEffect[] {
    this.#phases.enter(phase);
    return effects;
  }
}
