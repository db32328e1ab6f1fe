/**
 * Simulates outages of one protocol phase: for some seconds the network drops one kind of message
 * and delivers all others. Ordinary partitions seldom begin between two phases, so they seldom
 * leave members with different certificates or make several views fail in a row.
 */
import { decodeStatement } from '../../src/protocols/pbft/statement.ts';
import type { MemberId, Message, StatementBody } from '../../src/protocols/pbft/types.ts';
import type { World } from '../world/world.ts';
import { DOMAIN } from './group.ts';

const PHASES = ['prePrepare', 'prepare', 'commit', 'checkpoint', 'newView'] as const;
const CALM_US = 1_000_000;
const OUTAGE_MAX_US = 8_000_000;

export class Outages {
  readonly #world: World;
  /** For each view, the only member that still receives the dropped kind of message. */
  readonly #spared = new Map<number, MemberId>();
  #phase: StatementBody['type'] | null = null;
  #untilUs = CALM_US;

  constructor(world: World) {
    this.#world = world;
  }

  loses(from: MemberId, to: MemberId, message: Message): boolean {
    if (this.#world.nowUs >= this.#untilUs) this.#drawNext();
    if (this.#phase === null) return false;
    // Drop stable-checkpoint certificates too, because they would replace the dropped checkpoint
    // votes.
    if (message.type === 'stable') return this.#phase === 'checkpoint';
    if (message.type !== 'statement') return false;
    const body = decodeStatement(DOMAIN, message.signed.statement)?.body;
    if (body === undefined || body.type === 'request') return false;
    const { view } = 'vote' in body ? body.vote : body;
    // In every second view, drop the spared member's VIEW-CHANGE, so that the view starts without
    // the certificates that only this member has.
    if (body.type === 'viewChange') return view % 2 === 0 && from === this.#spared.get(view - 1);
    return body.type === this.#phase && to !== this.#sparedMemberOf(view);
  }

  #drawNext(): void {
    const world = this.#world;
    const begins = (phase: string): boolean => world.buggify(`the network loses each ${phase}`);
    this.#phase = this.#phase === null ? (PHASES.find(begins) ?? null) : null;
    this.#spared.clear();
    const forUs = this.#phase === null ? CALM_US : this.#below(OUTAGE_MAX_US);
    this.#untilUs = world.nowUs + forUs;
  }

  #sparedMemberOf(view: number): MemberId {
    const member = this.#spared.get(view) ?? 1 + this.#below(this.#world.hosts.length);
    this.#spared.set(view, member);
    return member;
  }

  #below(bound: number): number {
    return this.#world.random('pbft/outages').below(bound);
  }
}
