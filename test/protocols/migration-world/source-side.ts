/**
 * The source host: its session, the state that survives a crash, and what its node does outside a
 * session.
 */
import type { OutgoingMigration } from '../../../src/ports/hypervisor.ts';
import { PAGE_DIGEST_BYTES, PAGE_HASH_KEY_BYTES } from '../../../src/ports/memory.ts';
import type { OwnershipCommand, VmOwnership } from '../../../src/ports/ownership/types.ts';
import {
  type PageComparisonResult,
  type SourceEffect,
  type SourceInput,
  SourceStateMachine,
} from '../../../src/protocols/migration/source.ts';
import type { FreezeRecord } from '../../../src/protocols/migration/types.ts';
import { failed, type Outcome, succeeded } from '../../../src/util/errors.ts';
import { GONE, REFERENCE, STALLED, type WorldOptions } from './migration-script.ts';
import type { MigrationWorld } from './migration-world.ts';

const ABORT: OwnershipCommand = {
  ...({ type: 'abort', vm: 'vm', epoch: 1, migrationId: 'm1', host: 'a' } as const),
  reason: 'no session moves it',
};

export class SourceSide {
  machine: SourceStateMachine;
  /**
   * Null while the session runs. A restarted agent has no session unless it had frozen the guest.
   */
  settledBy: string | null = null;
  verification: PageComparisonResult | null = null;
  readonly #world: MigrationWorld;
  readonly #options: WorldOptions;
  #isResumed = false;
  /** The source QEMU has written everything that the destination QEMU needs. */
  #hasWritten = false;

  constructor(world: MigrationWorld, options: WorldOptions) {
    this.#world = world;
    this.#options = options;
    this.machine = this.#newMachine(false);
  }

  step(input: SourceInput): void {
    if (this.settledBy !== null) return;
    const { tamper, tamperInput = (real: SourceInput) => real } = this.#options;
    const { nowUs } = this.#world;
    for (const effect of this.machine.step({ ...tamperInput(input), nowUs })) {
      for (const real of tamper === undefined ? [effect] : tamper(effect, this.#world)) {
        this.#perform(real);
      }
    }
  }

  /** Restarts the agent, which has lost its in-memory state. */
  restart(): void {
    const { source: records } = this.#world.records;
    const isAlive = this.#world.guest.copies.source !== 'killed';
    const isFrozen = records.has('fence/m1');
    const isInRounds = records.has('outgoing/m1') && isAlive;
    if (isFrozen || !isInRounds) records.delete('outgoing/m1');
    if (isFrozen || isInRounds) {
      this.settledBy = null;
      this.machine = this.#newMachine(isFrozen);
      return this.step({ type: 'start' });
    }
    this.settledBy ??= 'crash before the freeze';
    // Without a record, `fenced` was never sent. The source keeps the guest if the log confirms
    // that it is still the owner.
    if (isAlive) this.#confirmGuest();
  }

  /**
   * Handles a log change as a node does. Without a session, it aborts any migration that the log
   * still shows.
   */
  onOwnershipChange(vm: VmOwnership | null): void {
    if (this.settledBy === null) return this.step({ type: 'applied', vm });
    if (vm?.owner === 'a' && vm.migration !== null) this.#world.insist('source', ABORT);
    if (vm !== null && vm.owner !== 'a' && this.#world.guest.copies.source === 'running') {
      this.#confirmGuest();
    }
  }

  #newMachine(isRestored: boolean): SourceStateMachine {
    const { records, parameters, isLinkUp } = this.#world;
    this.#isResumed = !isRestored && records.source.has('outgoing/m1');
    const freezeRecord = records.source.get('fence/m1')?.value as FreezeRecord | undefined;
    return new SourceStateMachine({
      parameters: isRestored ? { ...parameters, verify: 'off' } : parameters,
      isPostcopy: isRestored && (freezeRecord?.postcopy ?? false),
      self: 'a',
      to: 'b',
      reference: REFERENCE,
      isLinkUp,
      isRestoredFrozen: isRestored,
      isResumedPrecopy: this.#isResumed,
      asked: { to: 'b', ...this.#options.asked },
    });
  }

  /**
   * Handles a guest found after a restart as a node does: a running guest keeps running, and a
   * paused one waits for the log's confirmation.
   */
  #confirmGuest(): void {
    const { guest, log } = this.#world;
    const command = { type: 'register', vm: 'vm', host: 'a' } as const;
    log.propose('source', command, null, (outcome) => {
      if (!outcome.ok || guest.copies.source === 'killed') return;
      const isOurs = outcome.value.vm?.owner === 'a';
      guest.set('source', isOurs ? 'running' : 'killed');
    });
  }

  #perform(effect: SourceEffect): void {
    const { guest, log, stream } = this.#world;
    const later = (what: string, run: () => void): void =>
      this.#world.agenda.later('source host', `source ${what}`, run);
    const done = (
      operation: 'freezeForSwitchover' | 'abortGuest' | 'unfreeze' | 'destroySource',
    ): void => this.step({ type: 'done', operation, outcome: succeeded(undefined) });
    const left = (outcome: Outcome<void>): void =>
      this.step({ type: 'done', operation: 'postcopy', outcome });
    const last = { sentPages: 100, remainingBytes: 0, elapsedUs: 1000, stopped: false };
    const stalled = this.#options.postcopy === true ? STALLED : last;
    const report = this.#options.roundReport?.(this.machine.round + 1) ?? stalled;
    switch (effect.type) {
      case 'openOutgoing':
        return later('opens', () => {
          this.#hasWritten = false;
          this.#world.attempts.streamed = this.#world.attempts.prepared;
          const { uncompared, mayMissWrites, canResend } = this.#options;
          const outgoing = {
            pages: canResend ? {} : undefined,
            stream: { uncompared },
            postcopy: { mayMissWrites },
          } as OutgoingMigration;
          this.step({ type: 'opened', outcome: succeeded(outgoing) });
        });
      case 'round':
        return later('round', () =>
          this.step({
            type: 'roundDone',
            outcome: succeeded(report),
            dirtyBytesPerSec: 0,
            maxBytesPerSec: 0,
          }),
        );
      case 'askReceived': {
        const { firstPage, pageCount } = effect;
        const key = new Uint8Array(PAGE_HASH_KEY_BYTES);
        return this.#world.send('source', { type: 'heldRequest', firstPage, pageCount, key });
      }
      case 'compareReceived':
        return later('compares', () =>
          this.step({ type: 'compareReceived', outcome: succeeded(1) }),
        );
      case 'help': {
        const { help } = effect;
        const outcome = this.#options.helped?.(help) ?? succeeded(undefined);
        return later(`helps with ${help.type}`, () => this.step({ type: 'helped', outcome }));
      }
      case 'stopAndCopy':
        return later('stops and copies', () => {
          // An earlier abort has closed the migration, so the guest is not paused.
          if (this.machine.phase !== 'stopAndCopy') return;
          guest.set('source', 'stopped');
          const { staysPaused = false, mayMissWrites = false } = this.#options;
          this.step({
            type: 'copied',
            outcome: succeeded({ ...last, staysPaused, mayMissWrites }),
          });
          // The guest finishes writing later, in its own lane.
          this.#world.agenda.later('source guest', 'source has written', () => {
            this.#hasWritten = true;
            this.step({ type: 'written' });
          });
        });
      case 'postcopy':
        // The host may learn of the commit only after an operator has claimed the guest back.
        if (log.settled?.owner === 'a' && log.settled.by.type !== 'claimed') {
          guest.violations.push('it ran before the commit');
        }
        return later('starts post-copy', () => stream.start(left));
      case 'stopForPostcopy':
      case 'freezeForSwitchover':
        return later('fences', () => {
          const { attempts, loadedAttempt, parameters } = this.#world;
          const isReported = this.#hasWritten || loadedAttempt === attempts.prepared;
          if (
            effect.type === 'freezeForSwitchover' &&
            parameters.guestKind === 'qemu' &&
            !isReported
          ) {
            guest.violations.push('a QEMU was frozen before it had said all');
          }
          guest.set('source', 'stopped');
          done('freezeForSwitchover');
        });
      case 'digests': {
        const { firstPage, pageCount } = effect;
        const outcome = succeeded(
          this.#options.digestsOf?.('source', firstPage, pageCount) ?? [
            { pageCount, bytes: new Uint8Array(PAGE_DIGEST_BYTES) },
          ],
        );
        return later('digests', () => this.step({ type: 'digests', firstPage, outcome }));
      }
      case 'earlyDigests': {
        const { serial, pageCount } = effect;
        const outcome = succeeded([{ pageCount, bytes: new Uint8Array(PAGE_DIGEST_BYTES) }]);
        return later('digests early', () => this.step({ type: 'earlyDigests', serial, outcome }));
      }
      case 'keepCopy':
        return later('keeps its copy', () => this.step({ type: 'copyKept' }));
      case 'resend':
      case 'easeThrottle':
        return;
      case 'abortGuest':
      case 'unfreeze':
        return later(effect.type, () => {
          const isAlive = guest.copies.source !== 'killed';
          if (isAlive) guest.set('source', 'running');
          if (stream.ran && !this.#world.wasClaimed) {
            guest.violations.push('a copy ran whose guest had gone on elsewhere');
          }
          const outcome: Outcome<void> = isAlive ? succeeded(undefined) : failed(GONE);
          this.step({ type: 'done', operation: effect.type, outcome });
        });
      case 'destroySource':
        return later('releases', () => {
          const isNeeded = stream.ran && !stream.isWhole;
          if (isNeeded && log.settled?.by.type === 'migrated') {
            guest.violations.push('pages were thrown away that nobody else has');
          }
          guest.set('source', 'killed');
          done('destroySource');
        });
      case 'finished':
        this.settledBy ??= effect.result.type;
        if (effect.result.type === 'moved') this.verification = effect.result.verification;
        this.#afterSession();
        // The guest may have been paused since its agent died. The log decides whether it may run.
        if (effect.result.type === 'stayed' && this.#isResumed) this.#confirmGuest();
        return;
      case 'recheck':
      case 'cutoverAnswered':
        throw new Error('this world holds no migration');
      case 'flushStorage':
      case 'storage':
        throw new Error('this world has no shared storage');
      default:
        return this.#world.perform('source', effect, (input) => this.step(input));
    }
  }

  /** After the session ends, the node aborts the migration if the log still shows it. */
  #afterSession(): void {
    const vm = this.#world.log.get('source');
    if (vm?.owner === 'a' && vm.migration !== null) this.#world.insist('source', ABORT);
  }
}
