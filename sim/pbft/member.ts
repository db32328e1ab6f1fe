/**
 * Drives one PBFT core on a simulated host: performs its effects in order, and feeds their results
 * back as inputs.
 */
import type { Timer } from '../../src/ports/clock.ts';
import { createPbft } from '../../src/protocols/pbft/pbft.ts';
import type {
  Effect,
  Input,
  MemberId,
  Message,
  Pbft,
  PbftLimits,
  PbftTiming,
  TimerId,
} from '../../src/protocols/pbft/types.ts';
import type { PbftWatch } from '../checkers/pbft/watch.ts';
import type { SimHost } from '../world/world.ts';
import { DOMAIN } from './group.ts';
import { PbftKv } from './kv.ts';
import { isSimulatedSignature, sha256, simulatedSignature } from './signing.ts';
import type { PbftStore } from './store.ts';

/** The file supplies only timing, stalls and failures. The data is in the {@link PbftStore}. */
const FILE = 'pbft-log';
const SIGN_US = 60;
const VERIFY_US = 110;

/** What a member needs of its cluster. */
interface MemberCluster {
  readonly members: number;
  readonly timing: Partial<PbftTiming>;
  readonly limits: Partial<PbftLimits>;
  readonly watch: PbftWatch;
  mutate(pbft: Pbft, id: MemberId): Pbft;
  send(host: SimHost, from: PbftMember, to: MemberId, message: Message): void;
  onHalted(host: SimHost): void;
}

export class PbftMember {
  readonly id: MemberId;
  /** Distinguishes the two cores of a duplicated Byzantine member: 0 or 1. */
  readonly side: number;
  readonly pbft: Pbft;
  readonly #cluster: MemberCluster;
  readonly #host: SimHost;
  readonly #store: PbftStore;
  readonly #timers = new Map<TimerId, Timer>();
  readonly #waiting = new Map<number, (answer: Uint8Array) => void>();
  #requestId = 0;
  #isSyncing = false;

  constructor(cluster: MemberCluster, host: SimHost, side: number, store: PbftStore) {
    this.#cluster = cluster;
    this.#host = host;
    this.#store = store;
    this.id = host.index + 1;
    this.side = side;
    store.bootCount += 1;
    const { timing, limits, members } = cluster;
    const pbft = createPbft({
      self: this.id,
      members,
      domain: DOMAIN,
      bootCount: store.bootCount,
      digest: sha256,
      application: new PbftKv(),
      restored: store.records,
      timing,
      limits,
    });
    this.pbft = cluster.watch.observed(this.id, cluster.mutate(pbft, this.id));
    host.disk.writeAt(FILE, 0, new Uint8Array(1), () => {});
    this.step({ type: 'start' });
  }

  propose(command: Uint8Array, answered: (answer: Uint8Array) => void): void {
    this.#requestId += 1;
    this.#waiting.set(this.#requestId, answered);
    this.step({ type: 'propose', commands: [{ requestId: this.#requestId, command }] });
  }

  receive(from: MemberId, message: Message): void {
    this.step({ type: 'message', from, message });
  }

  step(input: Input): void {
    const nowUs = this.#host.clock.nowUs();
    for (const effect of this.pbft.step(input, nowUs)) this.#begin(effect);
  }

  #begin(effect: Effect): void {
    switch (effect.type) {
      case 'sign': {
        const signature = simulatedSignature(this.id, effect.statement);
        return this.#later(SIGN_US, 'sign', { type: 'signed', id: effect.id, signature });
      }
      case 'verify': {
        const valid = effect.checks.map(isSimulatedSignature);
        const us = VERIFY_US * effect.checks.length;
        return this.#later(us, 'verify', { type: 'verified', id: effect.id, valid });
      }
      case 'persist':
        this.#store.write(effect);
        return this.#sync();
      case 'send':
        return this.#cluster.send(this.#host, this, effect.to, effect.message);
      case 'setTimer':
        this.#timers.get(effect.id)?.cancel();
        this.#timers.set(
          effect.id,
          this.#host.clock.setTimer(effect.atUs, () => this.step({ type: 'timer', id: effect.id })),
        );
        return;
      case 'cancelTimer':
        this.#timers.get(effect.id)?.cancel();
        return;
      case 'answered':
        this.#waiting.get(effect.requestId)?.(effect.answer);
        this.#waiting.delete(effect.requestId);
        return;
      case 'executed':
      case 'convicted':
      case 'forgot':
      case 'suspected':
        return;
      case 'viewChanged':
        return this.#host.world.sometimes('a view ended');
      case 'halted':
        return this.#cluster.onHalted(this.#host);
    }
  }

  /** Runs one sync at a time, which covers all writes that were pending when it started. */
  #sync(): void {
    if (this.#isSyncing || this.#store.pending === 0) return;
    this.#isSyncing = true;
    const count = this.#store.pending;
    this.#host.disk.fdatasync(FILE, (outcome) => {
      this.#isSyncing = false;
      if (!outcome.ok) return this.step({ type: 'persistFailed', reason: outcome.error.message });
      for (const token of this.#store.sync(count)) this.step({ type: 'persisted', token });
      this.#sync();
    });
  }

  #later(us: number, kind: string, input: Input): void {
    this.#host.after(us, kind, () => this.step(input));
  }
}
