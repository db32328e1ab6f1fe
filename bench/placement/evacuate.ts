/**
 * Evacuates ten VMs from one host to two others over two emulated links: by a plan, all at once,
 * and one after the other.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { shapeWithDefaults } from '../../src/lab/wan/profiles.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { byteAmount, integerInRange } from '../../src/util/input/number.ts';
import { validateInput } from '../../src/util/input/validator.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import type { EvacuationSetup, Report } from './evacuation/operator.ts';
import { withStar } from './evacuation/star.ts';

export const evacuateBench: Bench = {
  name: 'evacuate',
  describe: 'a host emptied by a plan, beside all moves at once and one after the other',
  takesSettings: true,
  run,
};

const OPERATOR = fileURLToPath(new URL('./evacuation/operator.js', import.meta.url));
const MIB = 2 ** 20;

async function run({ quick, settings, onProgress }: BenchRunOptions): Promise<BenchDocument> {
  const sizes = quick
    ? { guests: '2', smallest: '2MiB', repetitions: '1' }
    : { guests: '10', smallest: '24MiB', repetitions: '5' };
  const chosenSettings = resolveSettings(
    { rate: '100Mbit/s', roundTripMs: '4', ...sizes },
    settings,
  );
  const bytes = byteAmount('from 1MiB to 16GiB', { min: MIB, max: 2 ** 34 });
  const course = {
    bytesPerSec: validateInput(bytes, 'rate', chosenSettings.rate),
    roundTripMs: validateInput(
      integerInRange({ min: 0, max: 200 }),
      'roundTripMs',
      chosenSettings.roundTripMs,
    ),
    guests: validateInput(integerInRange({ min: 2, max: 32 }), 'guests', chosenSettings.guests),
    smallestBytes: validateInput(bytes, 'smallest', chosenSettings.smallest),
    repetitions: validateInput(
      integerInRange({ min: 1, max: 100 }),
      'repetitions',
      chosenSettings.repetitions,
    ),
  };
  const shape = shapeWithDefaults({
    rateBitsPerSec: 8 * course.bytesPerSec,
    roundTripMs: course.roundTripMs,
  });
  const results = await withStar(shape, (star) => operate({ ...course, star }, onProgress));
  return benchDocument('evacuate', results);
}

/** The operator runs on host a, since no agent can be reached from outside the lab. */
async function operate(
  course: EvacuationSetup,
  onProgress: BenchRunOptions['onProgress'],
): Promise<readonly BenchResult[]> {
  const [enter = '', ...args] = course.star.enter['a'] ?? [];
  const command = [...args, process.execPath, OPERATOR, JSON.stringify(course)];
  const child = spawn(enter, command, { stdio: ['ignore', 2, 2, 'ipc'], detached: true });
  const results: BenchResult[] = [];
  child.on('message', (report: Report) =>
    typeof report === 'string' ? onProgress(report) : results.push(...report),
  );
  const closed = once(child, 'close');
  const stop = async (): Promise<void> => {
    child.kill();
    await closed;
  };
  const [code] = await withCleanUp(stop, () => closed);
  if (code === 0 && results.length > 0) return results;
  throw new DwcpError('ERR_DWCP_GUEST_FAILED', `the part of the bench on host a ended (${code})`);
}
