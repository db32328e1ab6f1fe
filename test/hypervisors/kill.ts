/** Kills a process and waits until it is gone. */
import { kill as killProcess, type ProcessIdentity } from '../../src/hypervisors/process-fence.ts';
import { promised } from '../../src/util/promised.ts';

export function kill(process: ProcessIdentity): Promise<void> {
  return promised((done) => killProcess(process, done));
}
