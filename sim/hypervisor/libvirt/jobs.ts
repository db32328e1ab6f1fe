/** What libvirtd does by itself to a migration whose client has gone, or after its own restart. */
import type { SimQemu } from '../qemu/qemu.ts';
import { isOver } from '../qemu/states.ts';
import { isIncoming, type SimDomain } from './domain.ts';

const POLL_INTERVAL_US = 5_000;
/** The capabilities that libvirt turns on for a migration. It leaves `x-ignore-shared` alone. */
const CAPABILITIES = ['return-path', 'pause-before-switchover'];

/** libvirt turns `switchover-ack` on only if both hosts have it, which older ones do not. */
export function setCapabilities(qemu: SimQemu, state: boolean, hasAck: boolean = true): void {
  const names = hasAck ? [...CAPABILITIES, 'switchover-ack'] : CAPABILITIES;
  const capabilities = names.map((capability) => ({ capability, state }));
  qemu.run('migrate-set-capabilities', { capabilities });
}

/** The job's connection has closed. A running Perform or Finish goes on. */
export function abandonJob(
  daemon: { hang(domain: SimDomain): () => void },
  domain: SimDomain,
): void {
  const { job } = domain;
  if (job?.phase === 'begun') domain.endJob();
  if (job?.phase === 'prepared') domain.terminate(() => {});
  if (job?.phase !== 'performed') return;
  // This asks QEMU from the main loop, so a frozen QEMU hangs all of libvirtd.
  job.phase = 'closing';
  const wake = daemon.hang(domain);
  domain.ask(
    wake,
    (qemu) => setCapabilities(qemu, false),
    () => {
      domain.endJob();
      wake();
    },
  );
}

/** A restarted libvirtd has no job. Calls about the domain wait until its QEMU has answered. */
export function recoverJob(domain: SimDomain): void {
  const { job, qemu } = domain;
  if (qemu === null) return;
  if (isIncoming(job) && !qemu.runs) return qemu.kill();
  if (job?.phase === 'performing' || job?.phase === 'closing') return undo(domain, () => {});
  domain.job = null;
  domain.ask(
    () => {},
    () => job !== null && setCapabilities(qemu, false),
    () => {},
  );
}

/** Cancels QEMU's migration, resumes a VM that it paused, and ends the job. */
export function undo(domain: SimDomain, then: () => void): void {
  const step = (qemu: SimQemu): boolean => {
    qemu.run('migrate_cancel');
    const isBusy = qemu.sending !== null && !isOver(qemu.sending.status);
    if (isBusy || qemu.runState === 'finish-migrate') return false;
    if (domain.state.pausedBy === 'migration') qemu.run('cont');
    setCapabilities(qemu, false);
    return true;
  };
  const { job } = domain;
  domain.ask(then, step, (isDone) => {
    if (!isDone)
      return domain.qemu?.after(POLL_INTERVAL_US, () => domain.job === job && undo(domain, then));
    domain.endJob();
    then();
  });
}
