/** Decides when a link changes mode: at once for an operator, otherwise rate-limited. */
import { LINK_MODES, type LinkMode } from '../../ports/link-mode.ts';
import { assert } from '../../util/assert.ts';
import type { ModeVerdict } from './mode-classifier.ts';

export type ModePolicy = 'auto' | LinkMode;

export interface ModeChangeLimits {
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

export const DEFAULT_MODE_CHANGE_LIMITS: ModeChangeLimits = {
  minStayMs: 60_000,
  coolDownMs: 30_000,
  maxPerMinute: 2,
};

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
export interface ModePreference {
  readonly policy: ModePolicy;
  readonly verdict: Pick<ModeVerdict, 'mode' | 'reason' | 'sinceUs'> | null;
}

const MINUTE_US = 60_000_000;

export class ModeGovernor {
  readonly #limits: ModeChangeLimits;
  #mode: LinkMode;
  /** The time of the last change; null in the initial mode, to which `minStayMs` does not apply. */
  #lastChangeUs: number | null = null;
  #coolDownUntilUs = 0;
  /**
   * When the cool-down after a failed change ends. It also applies to a mode that an operator
   * forces.
   */
  #failureCoolDownUntilUs = 0;
  /** The times of the automatic changes within the last minute. */
  #recentChangeTimesUs: number[] = [];

  constructor(mode: LinkMode, limits: ModeChangeLimits = DEFAULT_MODE_CHANGE_LIMITS) {
    assert(limits.maxPerMinute >= 1, 'at least one change a minute');
    this.#mode = mode;
    this.#limits = limits;
  }

  decide(
    nowUs: number,
    ownPreference: ModePreference,
    peerPreference: ModePreference,
  ): ModeDecision | null {
    const forced = slowestMode(
      [ownPreference.policy, peerPreference.policy].filter((each) => each !== 'auto'),
    );
    if (forced !== null) {
      if (forced === this.#mode || nowUs < this.#failureCoolDownUntilUs) return null;
      const forcedBy =
        ownPreference.policy === forced ? 'an operator here' : 'an operator at the peer';
      return { to: forced, forced: true, reason: `forced by ${forcedBy}`, sinceUs: null };
    }
    // Each host measures its own sending direction. Choose the mode for the slower of the two.
    const to = slowestMode(
      [ownPreference, peerPreference].flatMap(({ verdict }) =>
        verdict === null ? [] : [verdict.mode],
      ),
    );
    if (to === null || to === this.#mode || !this.#mayChange(nowUs)) return null;
    const decidingPreference = ownPreference.verdict?.mode === to ? ownPreference : peerPreference;
    const { reason = '', sinceUs = nowUs } = decidingPreference.verdict ?? {};
    const reasonSuffix = decidingPreference === ownPreference ? '' : ' (measured by the peer)';
    return { to, forced: false, reason: `${reason}${reasonSuffix}`, sinceUs };
  }

  onModeChanged(nowUs: number, to: LinkMode, forced: boolean): void {
    this.#mode = to;
    this.#lastChangeUs = nowUs;
    if (forced) return;
    this.#coolDownUntilUs = nowUs + this.#limits.coolDownMs * 1000;
    this.#recentChangeTimesUs = [
      ...this.#recentChangeTimesUs.filter((at) => nowUs - at < MINUTE_US),
      nowUs,
    ];
  }

  onChangeFailed(nowUs: number): void {
    this.#failureCoolDownUntilUs = nowUs + this.#limits.coolDownMs * 1000;
  }

  /**
   * Call when an operator sets the link's mode (its tuning preset). It ends the waiting time after
   * a failed mode change, so that the operator's choice applies at once.
   */
  onOperatorRequest(): void {
    this.#failureCoolDownUntilUs = 0;
  }

  #mayChange(nowUs: number): boolean {
    const { minStayMs, maxPerMinute } = this.#limits;
    if (nowUs < Math.max(this.#coolDownUntilUs, this.#failureCoolDownUntilUs)) return false;
    if (this.#lastChangeUs !== null && nowUs - this.#lastChangeUs < minStayMs * 1000) return false;
    return this.#recentChangeTimesUs.filter((at) => nowUs - at < MINUTE_US).length < maxPerMinute;
  }
}

function slowestMode(modes: readonly LinkMode[]): LinkMode | null {
  const ranks = modes.map((mode) => LINK_MODES.indexOf(mode));
  return LINK_MODES[Math.max(-1, ...ranks)] ?? null;
}
