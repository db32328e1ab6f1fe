/**
 * The first part of `dwcp group recover`: asks every member what it has, until each has either
 * answered or proved unreachable.
 */
import { Phases, type Transitions } from '../phases.ts';
import type { Survivor } from './survivors.ts';

export interface InquiryKnowledge {
  /** The other members of the cluster. */
  readonly peers: () => readonly string[];
  /** The link to the host is up, or an attempt to open it has not failed yet. */
  readonly mayAnswer: (host: string) => boolean;
}

export type InquiryInput =
  | { readonly type: 'look'; readonly nowUs: number }
  | { readonly type: 'answered'; readonly survivor: Survivor };

export type InquiryEffect =
  | { readonly type: 'ask'; readonly peer: string }
  | { readonly type: 'lookAgain'; readonly atUs: number }
  | { readonly type: 'finish'; readonly answers: readonly Survivor[] }
  | { readonly type: 'giveUp'; readonly silent: readonly string[] };

type Phase = 'asking' | 'ended';

const TRANSITIONS: Transitions<Phase> = { asking: ['ended'], ended: [] };
const AGAIN_US = 500_000;
/** A host whose agent has just started needs this long to link with its peers. */
const SHORTEST_US = 3_000_000;
/** Longer than it takes to detect a dead link in any link mode. */
const LONGEST_US = 20_000_000;

export class Inquiry {
  readonly #known: InquiryKnowledge;
  readonly #beganUs: number;
  readonly #phases = new Phases<Phase>('the inquiry of a recovery', TRANSITIONS, 'asking');
  readonly #answers = new Map<string, Survivor>();

  constructor(known: InquiryKnowledge, nowUs: number) {
    this.#known = known;
    this.#beganUs = nowUs;
  }

  step(input: InquiryInput): readonly InquiryEffect[] {
    if (this.#phases.is('ended')) return [];
    const peers = this.#known.peers();
    if (input.type === 'answered') {
      const { survivor } = input;
      if (peers.includes(survivor.host)) this.#answers.set(survivor.host, survivor);
      return [];
    }
    const reachable = peers.filter(this.#known.mayAnswer);
    const silent = reachable.filter((peer) => !this.#answers.has(peer));
    const ageUs = input.nowUs - this.#beganUs;
    if (ageUs < (silent.length > 0 ? LONGEST_US : SHORTEST_US)) {
      // Hosts that have answered are asked again, so that no answer is old at the end.
      const asks = reachable.map((peer) => ({ type: 'ask', peer }) as const);
      return [...asks, { type: 'lookAgain', atUs: input.nowUs + AGAIN_US }];
    }
    this.#phases.enter('ended');
    if (silent.length > 0) return [{ type: 'giveUp', silent }];
    return [{ type: 'finish', answers: [...this.#answers.values()] }];
  }
}
