import { pbftQuorumOf } from '../../../src/protocols/consensus/quorum.ts';
import type { Effect, Input, Pbft, StatementBody } from '../../../src/protocols/pbft/types.ts';
import type { Observer, PbftFacts } from './facts.ts';

/** Longer than any message delay in the scenario, so a timeout need not grow beyond this. */
const SUFFICIENT_TIMEOUT_US = 10_000_000;

/**
 * Checks that a member suspects a primary only with a reason, lengthens its timeout after each
 * failed view, and reports when the cluster is stuck.
 */
export class ViewTimeouts implements Observer {
  readonly name = 'patience';
  readonly #facts: PbftFacts;
  readonly #pbft: Pbft;
  #nowUs = 0;
  /** Reset to zero when a batch executes, because the view has then succeeded. */
  #timeoutUs = 0;
  /**
   * Since the last batch executed: the last timeout that expired, and the number of views
   * abandoned.
   */
  #expiredUs = 0;
  #viewsLeft = 0;
  #view: number;

  constructor(facts: PbftFacts, pbft: Pbft) {
    this.#facts = facts;
    this.#pbft = pbft;
    this.#view = pbft.status().view;
  }

  input(input: Input, nowUs: number): string | null {
    this.#nowUs = nowUs;
    if (input.type !== 'timer' || input.id !== 'view') return null;
    const { view, active, pending, halted } = this.#pbft.status();
    if (halted !== null) return null;
    if (active && pending === 0) return `leaves view ${view} while no request waits`;
    if (!active && !this.#hasQuorumReached(view))
      return `gives up view ${view} before a quorum has reached it`;
    this.#expiredUs = this.#timeoutUs;
    return null;
  }

  effect(effect: Effect): string | null {
    if (effect.type === 'suspected' && this.#pbft.status().active)
      return 'stays in a view whose time is up';
    if (effect.type === 'executed') {
      this.#timeoutUs = 0;
      this.#expiredUs = 0;
      this.#viewsLeft = 0;
    }
    if (effect.type !== 'setTimer' || effect.id !== 'view') return null;
    this.#timeoutUs = effect.atUs - this.#nowUs;
    const hasGrown = this.#timeoutUs > Math.min(this.#expiredUs, SUFFICIENT_TIMEOUT_US);
    return hasGrown ? null : 'waits no longer than in the view that failed before';
  }

  signs(body: StatementBody): string | null {
    if (body.type !== 'viewChange' || body.view <= this.#view) return null;
    this.#view = body.view;
    this.#viewsLeft += 1;
    const { pending, stuckReason } = this.#pbft.status();
    const isMute = this.#viewsLeft >= this.#facts.members && pending > 0 && stuckReason === null;
    return isMute ? `does not say that ${this.#viewsLeft} views in a row ran nothing` : null;
  }

  #hasQuorumReached(view: number): boolean {
    const { changedTo, liars, members } = this.#facts;
    const honest = new Set([...changedTo].flatMap(([to, by]) => (to >= view ? [...by] : [])));
    return honest.size + liars.size >= pbftQuorumOf(members);
  }
}
