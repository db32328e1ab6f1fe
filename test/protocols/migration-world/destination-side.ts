/**
 * The destination host: its session, the state that survives a crash, and the replies that its node
 * gives outside a session.
 */

import { type Digests, PAGE_DIGEST_BYTES, PAGE_HASH_BYTES } from '../../../src/ports/memory.ts';
import {
  type DestinationEffect,
  type DestinationInput,
  type DestinationOptions,
  DestinationStateMachine,
} from '../../../src/protocols/migration/destination.ts';
import { perPageDigestRun } from '../../../src/protocols/migration/digest-runs.ts';
import type {
  ArrivalRecord,
  IncomingMigrationRecord,
  MigrationMessage,
} from '../../../src/protocols/migration/types.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../src/util/errors.ts';
import { GONE, REFERENCE, type WorldOptions } from './migration-script.ts';
import type { MigrationWorld } from './migration-world.ts';

export class DestinationSide {
  machine: DestinationStateMachine | null = null;
  readonly #world: MigrationWorld;
  readonly #options: WorldOptions;

  constructor(world: MigrationWorld, options: WorldOptions) {
    this.#world = world;
    this.#options = options;
  }

  step(input: DestinationInput): void {
    if (this.machine === null) return;
    const { tamperDestination } = this.#options;
    for (const effect of this.machine.step({ ...input, nowUs: this.#world.nowUs })) {
      for (const real of tamperDestination?.(effect) ?? [effect]) this.#perform(real);
    }
  }

  /** Restarts the agent, which has lost its in-memory state. */
  restart(): void {
    this.machine = null;
    const { guest, records } = this.#world;
    const { destination: found } = records;
    // The guest has its own record by now, so the migration's records are obsolete.
    if (found.has('guest/vm')) {
      found.delete('arrival/m1');
      return void found.delete('incoming/m1');
    }
    const arrival = found.get('arrival/m1')?.value as ArrivalRecord | undefined;
    if (arrival !== undefined) {
      found.delete('incoming/m1');
      // The guest's missing pages were coming over a stream that died with the agent.
      const isShort = arrival.postcopy && guest.copies.destination === 'stopped';
      if (isShort) guest.set('destination', 'killed');
      const copy = guest.copies.destination;
      const isAlive = copy === 'stopped' || copy === 'running';
      return this.#begin({ type: 'arrived', record: arrival, isAlive });
    }
    const incoming = found.get('incoming/m1')?.value as IncomingMigrationRecord | undefined;
    const isHalf = incoming !== undefined && guest.copies.destination === 'stopped';
    if (isHalf) return this.#begin({ type: 'partial', record: incoming });
    found.delete('incoming/m1');
    // removeOrphans: an incoming guest without a record is killed at start.
    if (guest.copies.destination === 'stopped') guest.set('destination', 'absent');
  }

  receive(message: MigrationMessage): void {
    if (this.machine !== null) return this.step({ type: 'message', message });
    if (message.type === 'prepareRequest') {
      this.#begin({ type: 'asked', parameters: message.parameters });
      return this.step({ type: 'applied', vm: this.#world.log.get('destination') });
    }
    this.#answerWithoutSession(message);
  }

  #begin(begin: DestinationOptions['startCause']): void {
    this.machine = new DestinationStateMachine({
      migrationId: 'm1',
      self: 'b',
      from: 'a',
      startCause: begin,
    });
    this.step({ type: 'start' });
  }

  /** Answers a message that has no session, as a real node does. */
  #answerWithoutSession({ type }: MigrationMessage): void {
    const { log, records } = this.#world;
    const answer = (message: MigrationMessage): void => this.#world.send('destination', message);
    const unknown = new DwcpError('ERR_DWCP_MIGRATION_UNKNOWN', 'no such migration here');
    if (['fenced', 'digestBlock', 'reattach', 'reattachAfterRestart'].includes(type)) {
      return answer({ type: 'migrationFailed', error: unknown });
    }
    if (type !== 'resumedQuery') return;
    const by = log.get('destination')?.by;
    if (by?.type !== 'migrated') return;
    const isHere = records.destination.has('guest/vm');
    const isWhole = this.#world.stream.isWhole;
    answer(isHere ? { type: 'resumed', isWhole } : { type: 'migrationFailed', error: unknown });
  }

  #perform(effect: DestinationEffect): void {
    const { guest, stream } = this.#world;
    const step = (input: DestinationInput): void => this.step(input);
    const later = (what: string, run: () => void): void =>
      this.#world.agenda.later('destination host', `destination ${what}`, run);
    switch (effect.type) {
      case 'prepareIncoming':
        return later('prepares', () => {
          this.#world.attempts.prepared += 1;
          guest.set('destination', 'stopped');
          const endpoint = this.#options.isStarting ? { isStarting: true } : {};
          step({ type: 'prepared', outcome: succeeded({ endpoint, reference: REFERENCE }) });
        });
      case 'resumeIncoming':
        return later('resumes receiving', () => {
          const isAlive = guest.copies.destination === 'stopped';
          const outcome = isAlive
            ? succeeded({ endpoint: {}, reference: REFERENCE })
            : failed<never>(GONE);
          step({ type: 'prepared', outcome });
        });
      case 'hashReceived': {
        const { firstPage, pageCount } = effect;
        const outcome = succeeded(new Uint8Array(pageCount * PAGE_HASH_BYTES));
        return later('hashes', () => step({ type: 'hashReceived', firstPage, outcome }));
      }
      case 'load':
        if (this.#isEarly) return stream.whenWhole((outcome) => step({ type: 'loaded', outcome }));
        return later('loads', () => {
          const { attempts, parameters } = this.#world;
          if (parameters.guestKind === 'qemu' && attempts.streamed !== attempts.prepared) {
            guest.violations.push('a QEMU loaded a stream that was begun for another');
          }
          this.#world.loadedAttempt = attempts.prepared;
          const outcome = this.#options.failsToLoad ? failed<void>(GONE) : succeeded(undefined);
          step({ type: 'loaded', outcome });
        });
      case 'resume':
        if (this.#isEarly) {
          return stream.whenRunning((outcome) => {
            step({ type: 'resumed', outcome: outcome.ok ? succeeded(REFERENCE) : outcome });
          });
        }
        return later('resumes', () => {
          const isAlive = guest.copies.destination !== 'killed';
          if (isAlive) guest.set('destination', 'running');
          const outcome: Outcome<typeof REFERENCE> = isAlive ? succeeded(REFERENCE) : failed(GONE);
          step({ type: 'resumed', outcome });
        });
      case 'arrivePaused':
        return later('stays still', () => {
          const isAlive = guest.copies.destination !== 'killed';
          if (isAlive) guest.hasArrived = true;
          step({ type: 'resumed', outcome: isAlive ? succeeded(REFERENCE) : failed(GONE) });
        });
      case 'discard':
        return later('discards', () => {
          guest.set('destination', 'absent');
          step({ type: 'discarded', outcome: succeeded(undefined) });
        });
      case 'digests': {
        const { firstPage, pageCount } = effect;
        const outcome = succeeded(this.#digests(firstPage, pageCount));
        return later('digests', () => step({ type: 'digests', firstPage, outcome }));
      }
      case 'earlyDigests': {
        const { block, pageCount } = effect;
        const outcome = succeeded(this.#digests(block.firstPage, pageCount));
        return later('digests early', () => step({ type: 'earlyDigests', block, outcome }));
      }
      case 'finished':
        this.machine = null;
        return;
      case 'recheck':
        throw new Error('this world holds no migration');
      case 'askProgram':
      case 'abandonProgram':
        throw new Error('this world has no embedding program');
      case 'pauseForDifference':
        return guest.set('destination', 'stopped');
      case 'abandonStart':
        return effect.slowProcess.abandon?.();
      default:
        return this.#world.perform('destination', effect, step);
    }
  }

  #digests(firstPage: number, pageCount: number): Digests {
    const scripted = this.#options.digestsOf?.('destination', firstPage, pageCount);
    if (scripted) return scripted;
    const digests = new Uint8Array(pageCount * PAGE_DIGEST_BYTES);
    const damaged = (this.#options.damagedPage ?? -1) - firstPage;
    if (damaged >= 0 && damaged < pageCount) digests[damaged * PAGE_DIGEST_BYTES] = 1;
    return [perPageDigestRun(digests)];
  }

  /**
   * True if this host became the owner before all memory arrived (post-copy). A guest left by an
   * earlier agent is checked separately.
   */
  get #isEarly(): boolean {
    return this.machine?.awaitsPostcopyPages ?? false;
  }
}
