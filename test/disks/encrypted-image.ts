/** Creates LUKS images with QEMU itself, because qemu-img may be missing. */
import { mkdtempSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { launchQemu, openQmp } from '../../src/hypervisors/vmm/launch.ts';
import { until } from '../util/until.ts';
import { MIB, testQemu } from './images.ts';

export const PASSPHRASE = 'sesame';
export const SECRET: readonly string[] = ['-object', `secret,id=key,data=${PASSPHRASE}`];

/** Creates an empty image of 1 MiB. */
export async function makeEncrypted(filename: string, driver: 'luks' | 'qcow2'): Promise<void> {
  const args = ['-machine', 'none', '-display', 'none', ...SECRET];
  const started = await launchQemu(
    testQemu(),
    args,
    mkdtempSync(join(dirname(filename), 'maker-')),
  );
  const qmp = await openQmp({ path: started.qmpPath, onEvent: () => {}, onClose: () => {} });
  const luks = { 'key-secret': 'key', 'iter-time': 1 };
  const own = driver === 'luks' ? luks : { encrypt: { format: 'luks', ...luks } };
  const options = { driver, file: { driver: 'file', filename }, size: MIB, ...own };
  // QEMU times its key derivation, and gives up if the clock is too coarse for that.
  await until(async () => {
    const [job] = await qmp.ask<{ status: string; error?: string }[]>('query-jobs');
    if (job === undefined) {
      writeFileSync(filename, '');
      await qmp.ask('blockdev-create', { 'job-id': 'make', options });
    } else if (job.error !== undefined) await qmp.ask('job-dismiss', { id: 'make' });
    return job?.status === 'concluded' && job.error === undefined;
  }, 'an encrypted image is made');
  qmp.close();
  process.kill(started.process.pid, 'SIGKILL');
}
