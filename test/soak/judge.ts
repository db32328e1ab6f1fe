/**
 * Decides from heartbeats alone whether a guest ever ran twice. Its instances (processes) are
 * ordered by their first counter value, and each must end before the next begins. This must hold
 * for the counter, since a repeated value means that two copies ran or memory was rolled back. It
 * must also hold in time, as far as the beats' bounds can prove. An instance never regains the
 * guest, because every migration or restart creates a new process. Only one span is stored per
 * instance.
 */
import { assert } from '../../src/util/assert.ts';
import type { Beat } from './beat.ts';

export interface Span {
  readonly instance: string;
  firstCount: number;
  lastCount: number;
  /** The instance had certainly started counting by this time. */
  firstLatestNs: bigint;
  /** The instance was certainly still counting after this time. */
  lastEarliestNs: bigint;
  lastLatestNs: bigint;
  beats: number;
}

export class Judge {
  readonly #spans = new Map<string, Span>();
  #violation: string | null = null;

  /** The first violation found, or null. */
  get violation(): string | null {
    return this.#violation;
  }

  recordBeat(beat: Beat): void {
    assert(beat.earliestNs <= beat.latestNs, 'a beat is said between two moments, in order');
    const span = this.#spans.get(beat.instance);
    if (span === undefined) this.#spans.set(beat.instance, begin(beat));
    else this.#goOn(span, beat);
    const mine = this.#spans.get(beat.instance);
    if (mine === undefined) return;
    for (const other of this.#spans.values()) {
      if (other !== mine) this.#violation ??= overlap(mine, other);
    }
  }

  /** Returns the instances that were certainly counting after this time. */
  runningSince(sinceNs: bigint): readonly string[] {
    return [...this.#spans.values()]
      .filter(({ lastEarliestNs }) => lastEarliestNs >= sinceNs)
      .map(({ instance }) => instance);
  }

  spans(): readonly Readonly<Span>[] {
    return [...this.#spans.values()];
  }

  #goOn(span: Span, { counter, earliestNs, latestNs }: Beat): void {
    if (counter <= span.lastCount) {
      this.#violation ??= `${span.instance} went back from ${span.lastCount} to ${counter}`;
    }
    span.lastCount = Math.max(span.lastCount, counter);
    span.lastEarliestNs = earliestNs;
    span.lastLatestNs = latestNs;
    span.beats += 1;
  }
}

function begin({ instance, counter, earliestNs, latestNs }: Beat): Span {
  return {
    instance,
    firstCount: counter,
    lastCount: counter,
    firstLatestNs: latestNs,
    lastEarliestNs: earliestNs,
    lastLatestNs: latestNs,
    beats: 1,
  };
}

function overlap(one: Span, other: Span): string | null {
  const [early, late] = one.firstCount <= other.firstCount ? [one, other] : [other, one];
  if (early.lastCount >= late.firstCount) {
    return `two instances counted ${late.firstCount}: ${describe(early)}, ${describe(late)}`;
  }
  if (early.lastEarliestNs > late.firstLatestNs) {
    return `two instances ran at once: ${describe(early)}, ${describe(late)}`;
  }
  return null;
}

export function describe(span: Readonly<Span>): string {
  const ms = (ns: bigint): string => (Number(ns / 1000n) / 1000).toFixed(1);
  return (
    `${span.instance} counted ${span.firstCount} to ${span.lastCount} ` +
    `from ${ms(span.firstLatestNs)} to ${ms(span.lastEarliestNs)} ms`
  );
}
