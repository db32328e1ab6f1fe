/** Finds the jobs of a domain that would keep a migration waiting for libvirt's lock, or fail it. */
import type { ForeignJob } from '../../ports/libvirt/daemon.ts';
import { firstBlockJobOf, vmBusyError } from '../../protocols/vmm/source/jobs.ts';
import { shell } from '../../util/shell.ts';
import { call, type Steps } from '../../util/steps.ts';
import type { Domain } from './domain.ts';

export function* refuseForeignJobs(domain: Domain): Steps<void> {
  const { id } = domain;
  const job = yield* call<ForeignJob | null>((done) =>
    domain.ask((libvirt, next) => libvirt.foreignJob(id, next), done),
  );
  if (job !== null) throw vmBusyError(id.name, `a ${job} job`, shell`virsh domjobabort ${id.name}`);
  const blockJob = firstBlockJobOf(
    yield* call((done) => domain.execute('query-block-jobs', {}, done)),
  );
  if (blockJob === null) return;
  // libvirt names a job after its disk, as in copy-vda-libvirt-1-format.
  const disk = /^[a-z]+-([a-z]+)-libvirt-/.exec(blockJob.device)?.[1];
  const what = `a ${blockJob.kind} job on disk "${disk ?? blockJob.device}"`;
  const command = disk
    ? shell`virsh blockjob ${id.name} ${disk} --abort`
    : "QEMU's block-job-cancel";
  throw vmBusyError(id.name, what, command);
}
