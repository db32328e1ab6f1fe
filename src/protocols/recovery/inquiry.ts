/**
 * The first part of `dwcp group recover`: asks every member what it has, until each has either
 * answered or proved unreachable.
 */
import { PhaseMachine, type Transitions } from '../phases.ts';
import type { Survivor } from './survivors.ts';

export interface SurvivorInquiryDependencies {
  /** The other members of the cluster. */
  readonly peers: () => readonly string[];
  /** The link to the host is up, or an attempt to open it has not failed yet. */
  readonly mayBeReachable: (host: string) => boolean;
}

export type SurvivorInquiryInput =
  | { readonly type: 'poll'; readonly nowUs: number }
  | { readonly type: 'answered'; readonly survivor: Survivor };

export type SurvivorInquiryEffect =
  | { readonly type: 'ask'; readonly peer: string }
  | { readonly type: 'schedulePoll'; readonly atUs: number }
  | { readonly type: 'finish'; readonly answers: readonly Survivor[] }
  | { readonly type: 'giveUp'; readonly silent: readonly string[] };

type Phase = 'asking' | 'ended';

const TRANSITIONS: Transitions<Phase> = { asking: ['ended'], ended: [] };
const PEER_POLL_INTERVAL_US = 500_000;
/** A host whose agent has just started needs this long to link with its peers. */
const INQUIRY_DURATION_MIN_US = 3_000_000;
/** Longer than it takes to detect a dead link in any link mode. */
const INQUIRY_DURATION_MAX_US = 20_000_000;

export class SurvivorInquiry {
  readonly #dependencies: SurvivorInquiryDependencies;
  readonly #beganUs: number;
  readonly #phases = new PhaseMachine<Phase>('the inquiry of a recovery', TRANSITIONS, 'asking');
  readonly #survivorByHost = new Map<string, Survivor>();

  constructor(dependencies: SurvivorInquiryDependencies, nowUs: number) {
    this.#dependencies = dependencies;
    this.#beganUs = nowUs;
  }

  step(input: SurvivorInquiryInput): readonly SurvivorInquiryEffect[] {
    if (this.#phases.is('ended')) return [];
    const peers = this.#dependencies.peers();
    if (input.type === 'answered') {
      const { survivor } = input;
      if (peers.includes(survivor.host)) this.#survivorByHost.set(survivor.host, survivor);
      return [];
    }
    const reachable = peers.filter(this.#dependencies.mayBeReachable);
    const unresponsiveHosts = reachable.filter((peer) => !this.#survivorByHost.has(peer));
    const inquiryElapsedUs = input.nowUs - this.#beganUs;
    if (
      inquiryElapsedUs <
      (unresponsiveHosts.length > 0 ? INQUIRY_DURATION_MAX_US : INQUIRY_DURATION_MIN_US)
    ) {
      // Hosts that have answered are asked again, so that no answer is old at the end.
      const askEffects = reachable.map((peer) => ({ type: 'ask', peer }) as const);
      return [...askEffects, { type: 'schedulePoll', atUs: input.nowUs + PEER_POLL_INTERVAL_US }];
    }
    this.#phases.enter('ended');
    if (unresponsiveHosts.length > 0) return [{ type: 'giveUp', silent: unresponsiveHosts }];
    return [{ type: 'finish', answers: [...this.#survivorByHost.values()] }];
  }
}
