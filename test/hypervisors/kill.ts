/** Kills a process and waits until it is gone. */
import {
  kill as killProcess,
  type ProcessIdentity,
} from '../../src/hypervisors/process/control.ts';
import { toPromise } from '../../src/util/promised.ts';

export function kill(process: ProcessIdentity): Promise<void> {
  return toPromise((done) => killProcess(process, done));
}
