/**
 * A minimal simulation of PBFT cores in virtual time, fast enough for tens of thousands of cases.
 * For the Twins test, a member may run as several cores that share its key but no state.
 */

import { createPbft } from '../../src/protocols/pbft/pbft.ts';
import type {
  Conviction,
  Effect,
  Input,
  MemberId,
  Message,
  Pbft,
  PbftApplication,
  PbftLimits,
  PbftRecord,
  PbftTiming,
  SigningDomain,
} from '../../src/protocols/pbft/types.ts';
import { EventHeap } from '../world/event-queue.ts';
import { Xoshiro } from '../world/random.ts';
import { isSimulatedSignature, sha256, simulatedSignature } from './signing.ts';

export const DOMAIN: SigningDomain = { group: '9'.repeat(64), epoch: 1 };

const decoder = new TextDecoder();

export interface GroupOptions {
  /**
   * The member id of each core. A repeated id duplicates that member, and an id above `members` is
   * a non-voter.
   */
  readonly cores: readonly MemberId[];
  readonly members: number;
  readonly seed: number;
  readonly timing?: Partial<PbftTiming>;
  readonly limits?: Partial<PbftLimits>;
  readonly latencyUs?: { readonly min: number; readonly max: number };
  /** The messages that replace a core's message; null leaves the message unchanged. */
  readonly forge?: (from: Core, to: Core, message: Message) => readonly Message[] | null;
  readonly mutate?: (pbft: Pbft, core: Core) => Pbft;
}

/** A state machine that records every command in order, and answers with the count so far. */
export class Journal implements PbftApplication {
  commands: string[] = [];

  execute(command: Uint8Array, author: MemberId): Uint8Array {
    this.commands.push(`${author}:${decoder.decode(command)}`);
    return Buffer.from(String(this.commands.length));
  }
  encode(): Uint8Array {
    return Buffer.from(this.commands.join('\n'));
  }
  restore(bytes: Uint8Array): void {
    const text = decoder.decode(bytes);
    this.commands = text === '' ? [] : text.split('\n');
  }
}

/** One core with its disk. `index` distinguishes cores that have the same member id. */
export interface Core {
  readonly index: number;
  readonly member: MemberId;
  bootCount: number;
  isUp: boolean;
  pbft: Pbft;
  journal: Journal;
  /** The durable records, which survive a crash. */
  records: readonly PbftRecord[];
  readonly answers: Map<number, string>;
  readonly convictions: Conviction[];
  /** The executed digests by sequence number, kept across restarts. */
  readonly executed: Map<number, string>;
  timers: Map<string, number>;
}

interface Event {
  readonly atUs: number;
  readonly sequence: number;
  readonly run: () => void;
}

export class PbftGroup {
  readonly cores: readonly Core[];
  readonly random: Xoshiro;
  nowUs = 0;
  /** Decides whether a message sent now is delivered. */
  isConnected: (from: Core, to: Core) => boolean = () => true;
  /** Lost messages per 10,000. */
  lossPermyriad = 0;
  readonly #options: GroupOptions;
  readonly #events = new EventHeap<Event>();
  #order = 0;
  #requestId = 0;

  constructor(options: GroupOptions) {
    this.#options = options;
    this.random = new Xoshiro(`pbft group ${options.seed}`);
    this.cores = options.cores.map((member, index) => {
      const core = { index, member, bootCount: 0, isUp: false, records: [] } as unknown as Core;
      return Object.assign(core, {
        answers: new Map(),
        convictions: [],
        executed: new Map(),
        timers: new Map(),
      });
    });
    for (const core of this.cores) this.start(core);
  }

  /** The first core of a member. */
  core(member: MemberId): Core {
    const core = this.cores.find((each) => each.member === member);
    if (core === undefined) throw new Error(`no member ${member}`);
    return core;
  }

  start(core: Core): void {
    const { members, timing, limits, mutate } = this.#options;
    core.bootCount += 1;
    core.isUp = true;
    core.journal = new Journal();
    core.timers = new Map();
    const pbft = createPbft({
      self: core.member,
      members,
      listeners: Math.max(members, ...this.#options.cores) - members,
      domain: DOMAIN,
      bootCount: core.bootCount,
      digest: sha256,
      application: core.journal,
      restored: core.records,
      ...(timing === undefined ? {} : { timing }),
      ...(limits === undefined ? {} : { limits }),
    });
    core.pbft = mutate?.(pbft, core) ?? pbft;
    this.step(core, { type: 'start' });
  }

  /** A crash loses all state that was not durable. */
  crash(core: Core): void {
    core.isUp = false;
  }

  propose(core: Core, text: string): number {
    this.#requestId += 1;
    const command = Buffer.from(text);
    this.step(core, { type: 'propose', commands: [{ requestId: this.#requestId, command }] });
    return this.#requestId;
  }

  step(core: Core, input: Input): void {
    for (const effect of core.pbft.step(input, this.nowUs)) this.#begin(core, effect);
  }

  /** Runs for at most `forUs`. Returns true as soon as `until` holds. */
  run(forUs: number, until: () => boolean = () => false): boolean {
    const endUs = this.nowUs + forUs;
    for (;;) {
      if (until()) return true;
      const next = this.#events.peek();
      if (next === null || next.atUs > endUs) break;
      this.#events.pop();
      this.nowUs = next.atUs;
      next.run();
    }
    this.nowUs = endUs;
    return until();
  }

  #begin(core: Core, effect: Effect): void {
    switch (effect.type) {
      case 'sign': {
        const signature = simulatedSignature(core.member, effect.statement);
        return this.#later(core, 60, { type: 'signed', id: effect.id, signature });
      }
      case 'verify': {
        const valid = effect.checks.map(isSimulatedSignature);
        return this.#later(core, 100, { type: 'verified', id: effect.id, valid });
      }
      case 'persist':
        return this.#persist(core, effect);
      case 'send':
        return this.#send(core, effect.to, effect.message);
      case 'setTimer':
        core.timers.set(effect.id, effect.atUs);
        return this.#at(effect.atUs, core, () => {
          if (core.timers.get(effect.id) !== effect.atUs) return;
          core.timers.delete(effect.id);
          this.step(core, { type: 'timer', id: effect.id });
        });
      case 'cancelTimer':
        core.timers.delete(effect.id);
        return;
      case 'answered':
        core.answers.set(effect.requestId, decoder.decode(effect.answer));
        return;
      case 'executed': {
        const { sequence, digest } = effect.certificate.vote;
        core.executed.set(sequence, digest);
        return;
      }
      case 'convicted':
        core.convictions.push(effect.conviction);
        return;
      case 'viewChanged':
      case 'suspected':
        return;
      case 'forgot':
      case 'halted':
        core.isUp = false;
    }
  }

  #persist(core: Core, { token, records, replaces }: Extract<Effect, { type: 'persist' }>): void {
    this.#at(this.nowUs + 200, core, () => {
      core.records = replaces ? records : [...core.records, ...records];
      this.step(core, { type: 'persisted', token });
    });
  }

  #send(from: Core, member: MemberId, message: Message): void {
    const { forge, latencyUs = { min: 100, max: 2_000 } } = this.#options;
    for (const to of this.cores) {
      if (to.member !== member || !this.isConnected(from, to)) continue;
      for (const each of forge?.(from, to, message) ?? [message]) {
        if (this.random.below(10_000) < this.lossPermyriad) continue;
        const atUs =
          this.nowUs + latencyUs.min + this.random.below(latencyUs.max - latencyUs.min + 1);
        this.#push(atUs, () => {
          if (to.isUp) this.step(to, { type: 'message', from: from.member, message: each });
        });
      }
    }
  }

  #later(core: Core, delayUs: number, input: Input): void {
    this.#at(this.nowUs + delayUs, core, () => this.step(core, input));
  }

  /** Schedules `run`, which is skipped if the core has crashed or restarted by then. */
  #at(atUs: number, core: Core, run: () => void): void {
    const { bootCount } = core;
    this.#push(atUs, () => {
      if (core.isUp && core.bootCount === bootCount) run();
    });
  }

  #push(atUs: number, run: () => void): void {
    this.#order += 1;
    this.#events.push({ atUs, sequence: this.#order, run });
  }
}
