/**
 * Lets a restarted actor replace what its crashed instance registered with the node, such as the
 * handler of a stream. The crash itself removes nothing, because a program may register only once.
 *
 * All actors share the one node, so a call does not say who makes it. That is certain only while an
 * actor's code is on the stack. At other times the caller may be any actor that awaits, or stray
 * work of one that has crashed. `AsyncLocalStorage` would narrow that down, but on Node 20 it slows
 * every promise of the embedder's process.
 */

/** One instance of an actor. */
export interface CallingActorInstance {
  readonly actor: string;
  readonly hasEnded: boolean;
}

/** True if the code that runs now succeeds the crashed instance that made a registration. */
export type SupersededCheck = () => boolean;

/** The time from an actor's crash until one of its instances has completed `initialState`. */
export interface ActorOutage {
  readonly actor: string;
  /** The text of the latest exception. */
  cause: string;
  isOver: boolean;
}

export class ActorRestartTracker {
  readonly #outages = new Map<string, ActorOutage>();
  #runningInstance: CallingActorInstance | null = null;
  /** By actor: its instance, if that awaits, or has crashed and has no successor yet. */
  readonly #awaitingOrCrashedCallers = new Map<string, CallingActorInstance>();

  /**
   * Call it when the embedder registers something under a name. Ask the result when that name is
   * registered again. It may guess, because the alternative is to refuse the call.
   */
  trackNamedRegistration(): SupersededCheck {
    return createSupersededCheck(() =>
      this.#runningInstance
        ? [this.#runningInstance]
        : [...this.#awaitingOrCrashedCallers.values()],
    );
  }

  /** The same for something of which there may be many. A wrong guess would end another's work. */
  trackUnnamedRegistration(): SupersededCheck {
    return createSupersededCheck(() => (this.#runningInstance ? [this.#runningInstance] : []));
  }

  /** The result gives the actor's latest outage, once the instance on the stack has crashed. */
  trackCallerOutage(): () => Readonly<ActorOutage> | undefined {
    const registrant = this.#runningInstance;
    return () => (registrant?.hasEnded ? this.#outages.get(registrant.actor) : undefined);
  }

  recordCrash({ actor }: CallingActorInstance, cause: string): void {
    const outage = this.#outages.get(actor);
    if (outage?.isOver === false) outage.cause = cause;
    else this.#outages.set(actor, { actor, cause, isOver: false });
  }

  started({ actor }: CallingActorInstance): void {
    const outage = this.#outages.get(actor);
    if (outage !== undefined) outage.isOver = true;
  }

  run<T>(caller: CallingActorInstance, code: () => T): T {
    this.#runningInstance = caller;
    try {
      return code();
    } finally {
      this.#runningInstance = null;
    }
  }

  isRunning(caller: CallingActorInstance): boolean {
    return this.#runningInstance === caller;
  }

  addBackgroundCaller(caller: CallingActorInstance): void {
    this.#awaitingOrCrashedCallers.set(caller.actor, caller);
  }

  removeBackgroundCaller({ actor }: CallingActorInstance): void {
    this.#awaitingOrCrashedCallers.delete(actor);
  }
}

function createSupersededCheck(
  possibleCallers: () => readonly CallingActorInstance[],
): SupersededCheck {
  const callersAtRegistration = possibleCallers();
  return () =>
    possibleCallers().some(
      (caller) =>
        !caller.hasEnded &&
        callersAtRegistration.some(({ actor, hasEnded }) => hasEnded && actor === caller.actor),
    );
}
