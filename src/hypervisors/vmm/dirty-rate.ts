/** Measures a VM's dirty rate by having QEMU sample pages for one second. */
import type { Clock } from '../../ports/clock.ts';
import type { QemuProcess } from '../../ports/vmm/process.ts';
import { runCommand } from '../../protocols/vmm/qmp-sequence.ts';
import { DwcpError } from '../../util/errors.ts';
import { type Steps, sleep } from '../../util/steps.ts';
import { qmpSequenceSteps } from './run-qmp-sequence.ts';

const POLL_INTERVAL_MS = 100;
const POLLS_MAX = 50;

interface DirtyRateReply {
  readonly status: string;
  readonly 'dirty-rate'?: number;
}

/** Returns bytes per second. */
export function* measureDirtyRate(
  process: Pick<QemuProcess, 'execute' | 'reference'>,
  clock: Clock,
): Steps<number> {
  yield* qmpSequenceSteps(
    process,
    runCommand('calc-dirty-rate', { 'calc-time': 1, 'sample-pages': 4096 }),
  );
  for (let polls = 0; polls < POLLS_MAX; polls += 1) {
    yield* sleep(clock, POLL_INTERVAL_MS);
    const answer = yield* qmpSequenceSteps(process, runCommand<DirtyRateReply>('query-dirty-rate'));
    if (answer.status !== 'measured') continue;
    // QEMU does not sample RAM smaller than 128 MiB, and reports -1 instead.
    const mibPerSec = answer['dirty-rate'] ?? -1;
    if (mibPerSec < 0) break;
    return mibPerSec * 2 ** 20;
  }
  throw new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    `QEMU could not measure the dirty rate of "${process.reference.name}"`,
    { hint: 'QEMU measures only VMs with at least 128 MiB of RAM. The VM can still migrate.' },
  );
}
