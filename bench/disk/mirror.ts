/**
 * QEMU's native disk migration: a blockdev-mirror job into the destination QEMU, which is completed
 * while the VM is paused before switchover.
 */
import { statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { killVm, launchVm, migrated, type VmHandle } from '../migration/qemu-vm.ts';
import { queryMigration } from '../migration/query-migration.ts';
import {
  argumentsWith,
  type DiskMigration,
  type DiskPlan,
  MAX_DOWNTIME_MS,
  measure,
} from './guest.ts';
import { WriteWatch } from './write-watch.ts';

/** Nothing else listens in the namespace of the destination. */
const PORTS = { disk: '10809', memory: '10810' };
const STEP_WITHIN_MS = 3_600_000;
const POLL_MS = 5;

/** Manual tuning of the commands that libvirt gives for `--copy-storage-all`. */
const TUNED = {
  node: { discard: 'unmap', 'detect-zeroes': 'unmap' },
  mirror: { granularity: 4096 },
  parameters: { 'multifd-channels': 4, 'multifd-compression': 'zstd', 'multifd-zstd-level': 3 },
};

export async function migrateWithMirror(plan: DiskPlan): Promise<DiskMigration> {
  const copy = join(plan.directory, 'copy.raw');
  writeFileSync(copy, '');
  truncateSync(copy, statSync(plan.image).size);
  const source = await launch(plan, 'a', plan.image);
  const target = await launch(plan, 'b', plan.isShared ? plan.image : copy);
  const watch = new WriteWatch([plan.directory]);
  try {
    return await measure(plan, watch, () => migrate(plan, source.qmp, target.qmp));
  } finally {
    watch.close();
    for (const { running } of [source, target]) await killVm(running);
  }
}

function launch(plan: DiskPlan, side: 'a' | 'b', image: string): Promise<VmHandle> {
  const directory = join(plan.directory, 'qemu-guests');
  const args = argumentsWith(plan, image).map((arg) => arg.replace('@RUN@', join(directory, side)));
  const vm = { qemu: plan.guest.qemu, args, statePath: '', memoryBytes: 0 };
  if (side === 'a') return launchVm(vm, directory, side, []);
  return launchVm(vm, directory, side, ['-S', '-incoming', 'defer'], plan.enter.b);
}

async function migrate(
  { arm, addresses, isShared }: DiskPlan,
  source: Qmp,
  target: Qmp,
): Promise<void> {
  const tuned = arm === 'tuned' ? TUNED : null;
  const server = { host: addresses.b, port: PORTS.disk };
  const uri = `tcp:${addresses.b}:${PORTS.memory}`;
  const wanted = [
    'return-path',
    ...(isShared ? [] : ['pause-before-switchover']),
    ...(tuned ? ['multifd'] : []),
  ];
  const capabilities = wanted.map((capability) => ({ capability, state: true }));
  const limits = { 'max-bandwidth': 0, 'downtime-limit': MAX_DOWNTIME_MS };
  for (const qmp of [source, target]) {
    await qmp.ask('migrate-set-capabilities', { capabilities });
    await qmp.ask('migrate-set-parameters', { ...limits, ...tuned?.parameters });
  }
  if (isShared) return migrateMemory(uri, source, target);
  await target.ask('nbd-server-start', { addr: { type: 'inet', data: server } });
  await target.ask('block-export-add', {
    type: 'nbd',
    id: 'in',
    'node-name': 'disk0',
    writable: true,
  });
  await target.ask('migrate-incoming', { uri });
  const far = {
    driver: 'nbd',
    'node-name': 'far',
    export: 'disk0',
    server: { type: 'inet', ...server },
  };
  await source.ask('blockdev-add', { ...far, ...tuned?.node });
  const job = {
    'job-id': 'mirror',
    device: 'disk0',
    target: 'far',
    sync: 'full',
    'auto-dismiss': false,
  };
  await source.ask('blockdev-mirror', { ...job, ...tuned?.mirror });
  await waitForStatus('ready', () => mirrorStatus(source));
  await source.ask('migrate', { uri });
  await waitForStatus('pre-switchover', async () => (await queryMigration(source)).status);
  await source.ask('block-job-cancel', { device: 'mirror' });
  await waitForStatus('concluded', () => mirrorStatus(source));
  await source.ask('migrate-continue', { state: 'pre-switchover' });
  await migrated(target);
  await target.ask('nbd-server-stop');
  await target.ask('cont');
}

async function migrateMemory(uri: string, source: Qmp, target: Qmp): Promise<void> {
  await target.ask('migrate-incoming', { uri });
  await source.ask('migrate', { uri });
  await migrated(target, { withinMs: STEP_WITHIN_MS });
  await target.ask('cont');
}

async function mirrorStatus(qmp: Qmp): Promise<string | undefined> {
  const [job] = await qmp.ask<readonly { status: string; error?: string }[]>('query-jobs');
  return job?.error === undefined ? job?.status : 'failed';
}

async function waitForStatus(
  wanted: string,
  ask: () => Promise<string | undefined>,
): Promise<void> {
  const deadlineMs = performance.now() + STEP_WITHIN_MS;
  for (let status = await ask(); status !== wanted; status = await ask()) {
    if (status === 'failed' || performance.now() > deadlineMs) {
      throw new DwcpError(
        'ERR_DWCP_GUEST_FAILED',
        `QEMU's own move is ${status}, and not ${wanted}`,
      );
    }
    await delay(POLL_MS);
  }
}
