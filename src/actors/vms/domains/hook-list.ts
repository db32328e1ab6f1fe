/**
 * Keeps the list of UUIDs in this host's hook. One too many only keeps a domain from starting
 * while the agent is down, but one too few can start a second copy. So UUIDs leave late.
 */
import type { DomainHook } from '../../../ports/domains.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';

/** For how many calls of `syncWithLog` a UUID stays although the log has not shown it yet. */
const PENDING_ADOPTION_GRACE_ROUNDS = 60;
const PENDING_ADOPTIONS_MAX = 4_096;

interface PendingAdoption {
  /** Null for a UUID that the hook had when the agent started. */
  readonly adopter: string | null;
  graceRoundsLeft: number;
}

export class HookUuidList {
  readonly #hook: DomainHook | undefined;
  /** Some hosts have missed a forced recovery. */
  readonly #hasAbsentHosts: () => boolean;
  readonly #pendingAdoptions = new Map<string, PendingAdoption>();
  #uuidsInReplicatedLog: readonly string[] = [];
  #installedUuidsJoined = '';

  constructor(hook: DomainHook | undefined, hasAbsentHosts: () => boolean) {
    this.#hook = hook;
    this.#hasAbsentHosts = hasAbsentHosts;
    for (const uuid of hook?.guardedUuids() ?? []) {
      this.#pendingAdoptions.set(uuid, {
        adopter: null,
        graceRoundsLeft: PENDING_ADOPTION_GRACE_ROUNDS,
      });
    }
  }

  adoptingHostOf(uuid: string): string | null {
    return this.#pendingAdoptions.get(uuid)?.adopter ?? null;
  }

  /** Such a UUID stays, because its domain may run on one of the absent hosts. */
  mayBeLost(uuid: string): boolean {
    return this.#pendingAdoptions.get(uuid)?.adopter === null && this.#hasAbsentHosts();
  }

  add(uuid: string, adopter: string, done: Completion<void>): void {
    if (this.#pendingAdoptions.size >= PENDING_ADOPTIONS_MAX)
      return done(failed(tooManyAdoptionsError()));
    this.#pendingAdoptions.set(uuid, { adopter, graceRoundsLeft: PENDING_ADOPTION_GRACE_ROUNDS });
    this.#installInHook(done);
  }

  /** Takes the UUIDs of a log that has caught up. It also repairs a hook that was removed. */
  syncWithLog(uuidsInReplicatedLog: readonly string[], done: Completion<void>): void {
    this.#uuidsInReplicatedLog = uuidsInReplicatedLog;
    for (const uuid of uuidsInReplicatedLog) this.#pendingAdoptions.delete(uuid);
    for (const [uuid, pending] of this.#pendingAdoptions) {
      if (!this.mayBeLost(uuid)) pending.graceRoundsLeft -= 1;
      if (pending.graceRoundsLeft <= 0) this.#pendingAdoptions.delete(uuid);
    }
    this.#installInHook(done);
  }

  #installInHook(done: Completion<void>): void {
    const uuids = [
      ...new Set([...this.#uuidsInReplicatedLog, ...this.#pendingAdoptions.keys()]),
    ].sort();
    const isListStillEmpty = uuids.length === 0 && this.#installedUuidsJoined === '';
    if (this.#hook === undefined || isListStillEmpty) return done(succeeded(undefined));
    this.#installedUuidsJoined = uuids.join();
    this.#hook.guardDomains(uuids, done);
  }
}

function tooManyAdoptionsError(): DwcpError {
  return new DwcpError('ERR_DWCP_LIMIT', 'too many adoptions have begun in the last minute', {
    hint: 'Try again in a minute.',
  });
}
