/** Completes the notes of this host's commands with the time, and with who asked and why. */

import type { EventNote } from '../../ports/events.ts';
import type { OwnershipCommand } from '../../ports/ownership/types.ts';
import type { RunEnding } from '../../ports/ownership/wanted.ts';
import { END_REASONS } from '../../protocols/events/reasons.ts';
import type { BootAction, HostKnowledge } from '../../protocols/vms/procedure.ts';
import { lastRunEnd } from '../../protocols/vms/restart/wanted.ts';
import { hideSecrets } from '../definitions/secrets.ts';
import { migrationIdOfAttempt } from '../ids.ts';
import type { Causes, KnownCause } from '../view/causes.ts';

export class EventNotes {
  readonly #causes: Causes;
  readonly #wallMs: () => number;
  readonly #hasHostRestarted: boolean;

  /** `hasHostRestarted` since the agent before this one ran. */
  constructor(causes: Causes, wallMs: () => number, hasHostRestarted = false) {
    this.#hasHostRestarted = hasHostRestarted;
    this.#causes = causes;
    this.#wallMs = wallMs;
  }

  addTo(command: OwnershipCommand): OwnershipCommand {
    const note = this.#defaultNoteOf(command);
    if (note === null) return command;
    const atMs = command.event?.atMs || this.#nowMs();
    const event = { ...note, ...command.event, atMs };
    // An error may quote a disk's URL.
    return {
      ...command,
      event: event.detail ? { ...event, detail: hideSecrets(event.detail) } : event,
    };
  }

  /** Made when the VM ends, because its report may wait long for a quorum. */
  ofRunEnd(vm: string, ending: RunEnding): EventNote {
    const atMs = this.#nowMs();
    if (ending === 'stopped') return { atMs, via: 'agent', ...this.#causes.find('stop', vm) };
    return { atMs, ...NOTE_BY_ENDING[ending] };
  }

  /** Null for a command that makes no event. */
  #defaultNoteOf(command: OwnershipCommand): EventNote | null {
    switch (command.type) {
      case 'commit':
      case 'unregister':
      case 'report':
      case 'presence':
        return {};
      case 'register':
        return command.event ? {} : null;
      case 'prepare': {
        const migrationId = migrationIdOfAttempt(command.migrationId);
        return { migrationId, ...this.#causes.ofMigration(migrationId) };
      }
      case 'abort': {
        const migrationId = migrationIdOfAttempt(command.migrationId);
        const detail = this.#causes.detailOfEnd(migrationId, command.event?.result, command.reason);
        return { detail };
      }
      case 'claim':
        return this.#causeOfClaim(command.vm, command.operator);
      case 'ended':
        return command.event?.atMs ? {} : this.#ofEndFoundAtStart(command.vm, command.ending);
      case 'suspend':
        return this.#causes.of(
          command.isSuspended ? 'failoverSuspension' : 'failoverResumption',
          '',
        );
      case 'dismiss':
        return this.#causes.of('removal', command.host);
      case 'put': {
        const kind = command.event?.kind;
        return kind ? this.#causes.of(kind, command.key.slice(command.key.indexOf('/') + 1)) : null;
      }
      default:
        return null;
    }
  }

  #ofEndFoundAtStart(vm: string, ending: RunEnding): EventNote {
    const note = this.ofRunEnd(vm, ending);
    const isWithHost = ending === 'hostDown' && this.#hasHostRestarted;
    return isWithHost ? { ...note, reason: END_REASONS.withHost } : note;
  }

  #causeOfClaim(vm: string, operator: string): EventNote {
    if (operator === 'fencing')
      return { via: 'failover', reason: 'its host was unreachable, and was fenced' };
    if (operator === 'lease')
      return { via: 'failover', reason: "its host was unreachable, and the host's lease expired" };
    const reason = 'its host was declared powered off';
    return { ...this.#causes.of('claim', vm), by: operator, reason };
  }

  #nowMs(): number {
    return Math.max(0, Math.round(this.#wallMs()));
  }
}

/** Undefined if somebody has asked for the boot. */
export function causeOfUnaskedBoot(
  vm: string,
  { failoverEpoch, isRestart }: BootAction,
  knowledge: HostKnowledge,
): KnownCause | undefined {
  if (failoverEpoch) return { via: 'failover' };
  if (!isRestart) return undefined;
  const ending = lastRunEnd(vm, knowledge)?.ending;
  return { via: 'restart', reason: (ending && RESTART_REASON_BY_ENDING[ending]) ?? 'autostart' };
}

const RESTART_REASON_BY_ENDING: Partial<Record<RunEnding, string>> = {
  fenced: 'its start after the failover had failed',
  hostDown: 'it had been interrupted',
  crashed: 'it had crashed',
};

const NOTE_BY_ENDING: Readonly<Record<Exclude<RunEnding, 'stopped'>, EventNote>> = {
  fenced: {},
  hostDown: { via: 'agent', reason: END_REASONS.unwatched },
  unexplained: { via: 'guest', reason: 'its process ended: it shut down, crashed or was killed' },
  shutDown: { via: 'guest', reason: 'it shut down, or was ended through its hypervisor' },
  crashed: { via: 'guest', reason: 'it crashed, or its process was killed' },
  crashLoop: { via: 'restart', reason: 'it crashed too often, and is not restarted again' },
};
