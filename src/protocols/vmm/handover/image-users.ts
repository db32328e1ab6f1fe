/**
 * Ends what writes to a QEMU's images besides its guest, because QEMU cannot give them up before.
 * A cancelled job leaves the VM on the images that it has, with every write.
 */
import { listOf } from '../answers.ts';
import { command, type QmpSequence, runCommand, tryCommands } from '../qmp-sequence.ts';

/** Returns whether any job had not ended. */
export function* cancelBlockJobs(): QmpSequence<boolean> {
  const jobs = listOf(yield* runCommand('query-block-jobs')).filter(
    ({ status }) => status !== 'concluded',
  );
  // Without `force`, a mirror that is ready would end as if it had succeeded.
  for (const { device } of jobs)
    yield* tryCommands(command('block-job-cancel', { device: String(device), force: true }));
  return jobs.length > 0;
}

/** Disconnects their clients. Returns whether there was any export. */
export function* closeExports(): QmpSequence<boolean> {
  const blockExports = listOf(yield* runCommand('query-block-exports'));
  for (const { id } of blockExports)
    yield* tryCommands(command('block-export-del', { id: String(id), mode: 'hard' }));
  return blockExports.length > 0;
}
