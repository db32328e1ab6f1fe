/**
 * Keeps the list of UUIDs in this host's hook. One too many only keeps a domain from starting
 * while the agent is down, but one too few can start a second copy. So UUIDs leave late.
 */
import type { DomainHook } from '../../../ports/domains.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';

/** For how many calls of `follow` a UUID stays although the log has not shown it yet. */
const GRACE_ROUNDS = 60;
const PENDING_MAX = 4_096;

interface PendingAdoption {
  /** Null for a UUID that the hook had when the agent started. */
  readonly adopter: string | null;
  roundsLeft: number;
}

export class HookList {
  readonly #hook: DomainHook | undefined;
  readonly #pending = new Map<string, PendingAdoption>();
  #logged: readonly string[] = [];
  #installed = '';

  constructor(hook: DomainHook | undefined) {
    this.#hook = hook;
    for (const uuid of hook?.guarded() ?? []) {
      this.#pending.set(uuid, { adopter: null, roundsLeft: GRACE_ROUNDS });
    }
  }

  adopterOf(uuid: string): string | null {
    return this.#pending.get(uuid)?.adopter ?? null;
  }

  add(uuid: string, adopter: string, done: Completion<void>): void {
    if (this.#pending.size >= PENDING_MAX) return done(failed(tooManyAdoptionsError()));
    this.#pending.set(uuid, { adopter, roundsLeft: GRACE_ROUNDS });
    this.#install(done);
  }

  /** Takes the UUIDs of a log that has caught up. It also repairs a hook that was removed. */
  follow(logged: readonly string[], done: Completion<void>): void {
    this.#logged = logged;
    for (const uuid of logged) this.#pending.delete(uuid);
    for (const [uuid, pending] of this.#pending) {
      pending.roundsLeft -= 1;
      if (pending.roundsLeft <= 0) this.#pending.delete(uuid);
    }
    this.#install(done);
  }

  #install(done: Completion<void>): void {
    const uuids = [...new Set([...this.#logged, ...this.#pending.keys()])].sort();
    const isUnused = uuids.length === 0 && this.#installed === '';
    if (this.#hook === undefined || isUnused) return done(succeeded(undefined));
    this.#installed = uuids.join();
    this.#hook.guard(uuids, done);
  }
}

function tooManyAdoptionsError(): DwcpError {
  return new DwcpError('ERR_DWCP_LIMIT', 'too many adoptions have begun in the last minute', {
    hint: 'Try again in a minute.',
  });
}
