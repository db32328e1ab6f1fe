/** The time for which one VM runs on this host, and the `run` handlers that follow it. */
import type { GuestStatus } from '../../../api.ts';
import { DwcpError, isAbortError } from '../../../util/errors.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import type { Scheduler } from '../actors/scheduler.ts';
import { handlerFailedError } from '../guarded.ts';
import type { Registration } from './registration.ts';
import type { HandlerAbortSignals } from './signals.ts';

export type HostStateSources = Pick<ProtocolDependencies, 'self' | 'view' | 'ownership'>;

/** The VM's process, unless there is none or the log has given the VM to another host. */
export function residentGuestOf(
  vm: string,
  { self, view, ownership }: HostStateSources,
): GuestStatus | null {
  const [guest, entry] = [view.guests.get(vm), ownership.get(vm)];
  if (guest === undefined) return null;
  // An entry with a lower epoch is only being replayed.
  return entry !== null && entry.owner !== self && entry.epoch > guest.epoch ? null : guest;
}

/** Whether the process is frozen for a switchover. That ends no stay, but none begins then. */
export function isFrozen({ name, state }: GuestStatus, { view }: HostStateSources): boolean {
  return (state !== 'running' && state !== 'paused') || view.isFrozenByMigration(name);
}

export interface ResidencyDependencies {
  readonly scheduler: Scheduler;
  readonly signals: HandlerAbortSignals;
  readonly onException: (error: DwcpError) => void;
}

export class VmResidency {
  readonly #vm: string;
  readonly #epoch: number;
  readonly #dependencies: ResidencyDependencies;
  readonly #runControllers = new Map<Registration, AbortController>();

  constructor(vm: string, epoch: number, dependencies: ResidencyDependencies) {
    this.#vm = vm;
    this.#epoch = epoch;
    this.#dependencies = dependencies;
  }

  start(registration: Registration): void {
    if (registration.run === undefined || this.#runControllers.has(registration)) return;
    const controller = this.#dependencies.signals.create(this.#vm);
    this.#runControllers.set(registration, controller);
    this.#dependencies.scheduler.defer(() => void this.#run(registration, controller.signal));
  }

  /** Aborts one registration's handler, inside this call. */
  stop(registration: Registration, reason: DwcpError): void {
    this.#runControllers.get(registration)?.abort(reason);
    this.#runControllers.delete(registration);
  }

  end(reason: DwcpError): void {
    for (const controller of this.#runControllers.values())
      this.#dependencies.signals.abortLater(controller, reason);
  }

  async #run({ run }: Registration, signal: AbortSignal): Promise<void> {
    if (signal.aborted) return;
    try {
      await run?.({ vm: this.#vm, epoch: this.#epoch, signal });
    } catch (thrown) {
      if (isCausedByAbort(thrown, signal)) return;
      this.#dependencies.onException(handlerFailedError(`run of eachVm for "${this.#vm}"`, thrown));
    }
  }
}

function isCausedByAbort(thrown: unknown, { aborted, reason }: AbortSignal): boolean {
  if (!aborted || !(thrown instanceof Error)) return false;
  if (thrown === reason || thrown.cause === reason || isAbortError(thrown)) return true;
  return thrown instanceof DwcpError && thrown.code === 'ERR_DWCP_CLOSED';
}
