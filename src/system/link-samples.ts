/**
 * The rates of saturated links, in one file per peer. Each line covers five seconds and has the
 * format of measured traces: seconds and Mbit/s. The files let forecasts continue after a restart,
 * and `dwcp bench forecast` can read them.
 */
import { appendFile, mkdirSync, readFileSync, renameSync, statSync } from 'node:fs';
import { join } from 'node:path';

export interface LinkSampleStore {
  /** The recent bandwidth samples of the link to `peer`, in bytes per second, oldest first. */
  read(peer: string): readonly number[];
  add(peer: string, seconds: number, bytesPerSec: number): void;
}

const BYTES_PER_MEGABIT = 125_000;
/**
 * The size at which a peer's sample file is rotated. The current and the previous file together
 * hold half a year of samples from a link that is always saturated.
 */
const ROTATE_AT_BYTES = 50 * 2 ** 20;
/** How many bytes at the end of a sample file are used: enough for an hour of samples. */
const SAMPLE_FILE_TAIL_BYTES_MAX = 40_000;

/** File errors are ignored, because losing samples is no reason to stop the agent. */
export function createLinkSampleStore(directory: string): LinkSampleStore {
  return {
    read: (peer) => {
      try {
        const text = readFileSync(join(directory, `${peer}-1.txt`), 'latin1').slice(
          -SAMPLE_FILE_TAIL_BYTES_MAX,
        );
        const rates = text
          .trim()
          .split('\n')
          .map((line) => Number(line.split('\t')[1]));
        return rates.filter((rate) => rate > 0).map((rate) => rate * BYTES_PER_MEGABIT);
      } catch {
        return [];
      }
    },
    add: (peer, seconds, bytesPerSec) => {
      const path = join(directory, `${peer}-1.txt`);
      try {
        mkdirSync(directory, { recursive: true });
        if ((statSync(path, { throwIfNoEntry: false })?.size ?? 0) > ROTATE_AT_BYTES) {
          renameSync(path, join(directory, `${peer}-2.txt`));
        }
      } catch {
        return;
      }
      const line = `${seconds}\t${(bytesPerSec / BYTES_PER_MEGABIT).toFixed(6)}\n`;
      appendFile(path, line, () => {});
    },
  };
}
