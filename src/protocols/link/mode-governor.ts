/** Decides when a link changes mode: at once for an operator, otherwise rate-limited. */
import { LINK_MODES, type LinkMode } from '../../ports/link-mode.ts';
import { assert } from '../../util/assert.ts';
import type { Verdict } from './mode-classifier.ts';

export type ModePolicy = 'auto' | LinkMode;

export interface ModeLimits {
  /** The shortest time between a change and the next automatic change. */
  readonly minStayMs: number;
  /**
   * How long a link must keep its mode (its tuning preset) after an automatic or a failed mode
   * change.
   */
  readonly coolDownMs: number;
  /** The most automatic changes in any minute. */
  readonly maxPerMinute: number;
}

export const MODE_LIMITS: ModeLimits = { minStayMs: 60_000, coolDownMs: 30_000, maxPerMinute: 2 };

export interface ModeDecision {
  readonly to: LinkMode;
  readonly forced: boolean;
  readonly reason: string;
  /**
   * Since when the measurements have favoured the new mode. Null if an operator forced the mode.
   */
  readonly sinceUs: number | null;
}

/** One host's view of a link: the mode its operator set, and the mode its measurements suggest. */
export interface ModeView {
  readonly policy: ModePolicy;
  readonly verdict: Pick<Verdict, 'mode' | 'reason' | 'sinceUs'> | null;
}

const MINUTE_US = 60_000_000;

export class ModeGovernor {
  readonly #limits: ModeLimits;
  #mode: LinkMode;
  /** The time of the last change; null in the initial mode, to which `minStayMs` does not apply. */
  #lastChangeUs: number | null = null;
  #coolUntilUs = 0;
  /**
   * When the cool-down after a failed change ends. It also applies to a mode that an operator
   * forces.
   */
  #failedUntilUs = 0;
  /** The times of the automatic changes within the last minute. */
  #recentChangesUs: number[] = [];

  constructor(mode: LinkMode, limits: ModeLimits = MODE_LIMITS) {
    assert(limits.maxPerMinute >= 1, 'at least one change a minute');
    this.#mode = mode;
    this.#limits = limits;
  }

  get mode(): LinkMode {
    return this.#mode;
  }

  decide(nowUs: number, ownView: ModeView, peer: ModeView): ModeDecision | null {
    const forced = mostCautious([ownView.policy, peer.policy].filter((each) => each !== 'auto'));
    if (forced !== null) {
      if (forced === this.#mode || nowUs < this.#failedUntilUs) return null;
      const by = ownView.policy === forced ? 'an operator here' : 'an operator at the peer';
      return { to: forced, forced: true, reason: `forced by ${by}`, sinceUs: null };
    }
    // Each host measures its own sending direction. Choose the mode for the slower of the two.
    const to = mostCautious(
      [ownView, peer].flatMap(({ verdict }) => (verdict === null ? [] : [verdict.mode])),
    );
    if (to === null || to === this.#mode || !this.#mayChange(nowUs)) return null;
    const side = ownView.verdict?.mode === to ? ownView : peer;
    const { reason = '', sinceUs = nowUs } = side.verdict ?? {};
    const where = side === ownView ? '' : ' (measured by the peer)';
    return { to, forced: false, reason: `${reason}${where}`, sinceUs };
  }

  onModeChanged(nowUs: number, to: LinkMode, forced: boolean): void {
    this.#mode = to;
    this.#lastChangeUs = nowUs;
    if (forced) return;
    this.#coolUntilUs = nowUs + this.#limits.coolDownMs * 1000;
    this.#recentChangesUs = [
      ...this.#recentChangesUs.filter((at) => nowUs - at < MINUTE_US),
      nowUs,
    ];
  }

  onChangeFailed(nowUs: number): void {
    this.#failedUntilUs = nowUs + this.#limits.coolDownMs * 1000;
  }

  /**
   * Call when an operator sets the link's mode (its tuning preset). It ends the waiting time after
   * a failed mode change, so that the operator's choice applies at once.
   */
  onOperatorRequest(): void {
    this.#failedUntilUs = 0;
  }

  #mayChange(nowUs: number): boolean {
    const { minStayMs, maxPerMinute } = this.#limits;
    if (nowUs < Math.max(this.#coolUntilUs, this.#failedUntilUs)) return false;
    if (this.#lastChangeUs !== null && nowUs - this.#lastChangeUs < minStayMs * 1000) return false;
    return this.#recentChangesUs.filter((at) => nowUs - at < MINUTE_US).length < maxPerMinute;
  }
}

function mostCautious(modes: readonly LinkMode[]): LinkMode | null {
  const ranks = modes.map((mode) => LINK_MODES.indexOf(mode));
  return LINK_MODES[Math.max(-1, ...ranks)] ?? null;
}
