/** Other people's jobs, such as backups, during which a VM cannot migrate. dwcp starts no block job. */
import { z } from 'zod';
import { DwcpError } from '../../../util/errors.ts';

export interface BlockJob {
  /** The job's id, or else its disk. */
  readonly device: string;
  readonly kind: string;
}

const blockJobsSchema = z.array(z.object({ device: z.string(), type: z.string() })).catch([]);
const KIND_BY_QEMU_TYPE: ReadonlyMap<string, string> = new Map([
  ['mirror', 'block copy (mirror)'],
  ['commit', 'block commit'],
  ['stream', 'block pull (stream)'],
]);

/** Takes QEMU's answer to `query-block-jobs`. */
export function firstBlockJobOf(answer: unknown): BlockJob | null {
  const [job] = blockJobsSchema.parse(answer);
  if (job === undefined) return null;
  return { device: job.device, kind: KIND_BY_QEMU_TYPE.get(job.type) ?? job.type };
}

export function vmBusyError(vm: string, job: string, abortCommand: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_BUSY', `"${vm}" cannot migrate during ${job}`, {
    hint: `Wait until the job has ended, or abort it with: ${abortCommand}`,
  });
}
