/** Loads in turns (A B A B), and their figures as results of a bench. */
import type { BenchResult, BenchRunOptions, Floor } from '../document.ts';
import { formatFigure } from '../harness.ts';
import { assertAboveFloor, pairwise, summarize } from '../statistics.ts';
import type { LoadFigures } from './kv/load.ts';

export interface LoadContender {
  readonly name: string;
  readonly run: () => Promise<LoadFigures>;
}

export interface Scale {
  /** How often the leader is killed, and how often it hands over. */
  readonly elections: number;
  readonly valueBytes: readonly number[];
  readonly inflight: readonly number[];
  /** The length of one load. */
  readonly seconds: number;
  readonly repetitions: number;
  readonly warmups: number;
  readonly onProgress: BenchRunOptions['onProgress'];
}

/** The figures of each, one list per contender. */
export async function runInterleaved(
  what: string,
  contenders: readonly LoadContender[],
  { repetitions, warmups, onProgress }: Scale,
): Promise<readonly (readonly LoadFigures[])[]> {
  const figures = contenders.map((): LoadFigures[] => []);
  for (let run = -warmups; run < repetitions; run += 1) {
    for (const [index, contender] of contenders.entries()) {
      const loaded = await contender.run();
      const { p50Us, p99Us, perSecond } = loaded;
      onProgress(
        `${what}: ${contender.name} ${run < 0 ? 'warm-up' : `run ${run + 1}`}: ` +
          `p50 ${formatFigure(p50Us)} us, p99 ${formatFigure(p99Us)} us, ${formatFigure(perSecond)}/s`,
      );
      if (run >= 0) figures[index]?.push(loaded);
    }
  }
  return figures;
}

export interface FigureSpec {
  readonly case: string;
  readonly unit: string;
  readonly higherIsBetter: boolean;
  readonly take: (figures: LoadFigures) => number;
  readonly floor?: Floor;
}

/** One figure of ours, beside that of the peer that ran in turns with it. */
export function resultOfFigure(
  { case: name, unit, higherIsBetter, take, floor }: FigureSpec,
  ours: readonly LoadFigures[],
  peer: { readonly name: string; readonly figures: readonly LoadFigures[] } | null,
): BenchResult {
  const ourSamples = ours.map(take);
  const peerResult = peer === null ? null : pairwise(peer.name, ourSamples, peer.figures.map(take));
  assertAboveFloor(name, ourSamples, higherIsBetter, floor ?? null);
  return {
    case: name,
    unit,
    higherIsBetter,
    ours: summarize(ourSamples),
    floor: floor ?? null,
    peers: peerResult === null ? [] : [peerResult],
    targets: [],
  };
}
