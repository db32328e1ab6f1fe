/**
 * `npm run soak -- --hours N`. The soak kills its agents, which hides leaks, so a second cluster
 * runs beside it without restarts.
 */
import type { BenchResult } from '../../bench/document.ts';
import { enduranceBench } from '../../bench/endurance/endurance.ts';

export interface Endurance {
  readonly results: readonly BenchResult[];
  /** Empty if every migration was verified and no resource leaked. */
  readonly problems: readonly string[];
}

/** Never rejects, so that the soak running beside it can shut down cleanly. */
export async function endure(hours: number): Promise<Endurance> {
  const report = (line: string): void => void process.stderr.write(`${line}\n`);
  const settings = new Map([['seconds', `${Math.ceil(hours * 3600)}`]]);
  const endurance = await enduranceBench.run({ quick: false, settings, onProgress: report }).then(
    ({ results }) => ({ results, problems: results.flatMap(growthIn) }),
    (error: unknown) => ({ results: [], problems: [String(error)] }),
  );
  report(`endurance: ${endurance.problems.join('; ') || 'nothing grew'}`);
  return endurance;
}

function growthIn({ case: name, unit, targets }: BenchResult): readonly string[] {
  return targets.flatMap(({ met, measured }) => (met ? [] : `${name} grew by ${measured} ${unit}`));
}
