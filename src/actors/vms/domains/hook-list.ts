/**
 * Keeps the list of UUIDs in this host's hook. One too many only keeps a domain from starting
 * while the agent is down, but one too few can start a second copy. So UUIDs leave late.
 */
import type { ListedDomain, LocalLibvirt } from '../../../ports/domains.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';
import { call, runStepsWithoutClock, type Steps } from '../../../util/steps.ts';

/** For how many calls of `syncWithLog` a UUID stays although the log has not shown it yet. */
const PENDING_ADOPTION_GRACE_ROUNDS = 60;
const PENDING_ADOPTIONS_MAX = 4_096;

type HookedLibvirt = Pick<LocalLibvirt, 'hook' | 'isPresent' | 'list' | 'setAutostart'>;

interface PendingAdoption {
  /** Null for a UUID that the hook had when the agent started. */
  readonly adopter: string | null;
  graceRoundsLeft: number;
}

export class HookUuidList {
  readonly #libvirt: HookedLibvirt | undefined;
  /** Some hosts have missed a forced recovery. */
  readonly #hasAbsentHosts: () => boolean;
  readonly #pendingAdoptions = new Map<string, PendingAdoption>();
  #uuidsInReplicatedLog: readonly string[] = [];
  #installedUuidsJoined = '';
  #isTurningAutostartOff = false;

  constructor(libvirt: HookedLibvirt | undefined, hasAbsentHosts: () => boolean) {
    this.#libvirt = libvirt;
    this.#hasAbsentHosts = hasAbsentHosts;
    for (const uuid of libvirt?.hook.guardedUuids() ?? []) {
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
    const releasedUuids: string[] = [];
    for (const [uuid, pending] of this.#pendingAdoptions) {
      if (!this.mayBeLost(uuid)) pending.graceRoundsLeft -= 1;
      if (pending.graceRoundsLeft > 0) continue;
      if (pending.adopter === null) releasedUuids.push(uuid);
      else this.#pendingAdoptions.delete(uuid);
    }
    if (releasedUuids.length > 0) this.#dropOnceHarmless(releasedUuids);
    this.#installInHook(done);
  }

  /**
   * These domains left the cluster while this agent was down. A definition that stayed behind here
   * still has its autostart, and would boot a second copy. After a failure the next call tries again.
   */
  #dropOnceHarmless(uuids: readonly string[]): void {
    if (this.#isTurningAutostartOff) return;
    this.#isTurningAutostartOff = true;
    runStepsWithoutClock(turnAutostartOff(this.#libvirt, uuids), ({ ok }) => {
      this.#isTurningAutostartOff = false;
      if (!ok) return;
      for (const uuid of uuids)
        if (this.adoptingHostOf(uuid) === null) this.#pendingAdoptions.delete(uuid);
    });
  }

  #installInHook(done: Completion<void>): void {
    const uuids = [
      ...new Set([...this.#uuidsInReplicatedLog, ...this.#pendingAdoptions.keys()]),
    ].sort();
    const isListStillEmpty = uuids.length === 0 && this.#installedUuidsJoined === '';
    if (this.#libvirt === undefined || isListStillEmpty) return done(succeeded(undefined));
    this.#installedUuidsJoined = uuids.join();
    this.#libvirt.hook.guardDomains(uuids, done);
  }
}

/** A domain that runs here is no leftover, and keeps its autostart. */
function* turnAutostartOff(
  libvirt: HookedLibvirt | undefined,
  uuids: readonly string[],
): Steps<void> {
  if (!libvirt?.isPresent()) return;
  const domains = yield* call<readonly ListedDomain[]>((done) => libvirt.list(done));
  for (const { name, uuid, state } of domains) {
    if (state === 'off' && uuids.includes(uuid))
      yield* call<void>((done) => libvirt.setAutostart(name, false, done));
  }
}

function tooManyAdoptionsError(): DwcpError {
  return new DwcpError('ERR_DWCP_LIMIT', 'too many adoptions have begun in the last minute', {
    hint: 'Try again in a minute.',
  });
}
