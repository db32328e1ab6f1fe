/** Creates disk images for tests, and reads their content through QEMU itself. */

import { execFileSync, spawnSync } from 'node:child_process';
import {
  appendFileSync,
  openSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { dirname } from 'node:path';
import type { Decision } from '../../src/hypervisors/vmm/disks/decide.ts';
import { applyImageChanges } from '../../src/hypervisors/vmm/disks/image-changes.ts';
import { Qcow2Server } from '../../src/hypervisors/vmm/disks/images/qcow2-server.ts';
import { awaitDecision, realImageStore } from '../../src/hypervisors/vmm/disks/real-images.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { ImageRecord, ImageStore } from '../../src/ports/vmm/disk-images.ts';
import type { CopiedDisk } from '../../src/ports/vmm/disk-parameters.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import type { ReservationChange } from '../../src/protocols/vmm/disks/records.ts';
import type { TargetOverwriteEvidence } from '../../src/protocols/volumes/overwrite.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { runStepsWithoutClock } from '../../src/util/steps.ts';
import { until } from '../util/until.ts';

export const MIB: number = 2 ** 20;

let qemu: QemuBinary | null = null;

export function testQemu(): QemuBinary {
  qemu ??= JSON.parse(
    execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8' }),
  ) as QemuBinary;
  return qemu;
}

export function copiedDisk(over: Partial<CopiedDisk> = {}): CopiedDisk {
  return {
    name: 'vda',
    format: 'raw',
    file: '/images/a.raw',
    nodeName: 'disk0',
    sizeBytes: 3 * MIB,
    usedBytes: MIB,
    topBytes: MIB,
    clusterBytes: null,
    likeness: null,
    bases: [],
    recordedEpoch: null,
    target: null,
    mayOverwrite: false,
    ...over,
  };
}

/** Evidence that none of the files is in use: each has another identity than the source's disk. */
export function unused(files: readonly string[]): ReadonlyMap<string, TargetOverwriteEvidence> {
  const identityOf = (name: string) => ({
    isDevice: false,
    issued: [`wwid:${name}`],
    inode: null,
    probe: null,
  });
  const found = { identity: identityOf('target'), probes: [], localId: '', label: '' };
  const evidence = {
    found,
    samples: null,
    sources: [{ file: copiedDisk({}).file, identity: identityOf('source'), samples: null }],
    sourceEpoch: 2,
    overlappingUsedVolume: null,
  };
  return new Map(files.map((file) => [file, evidence]));
}

/** Creates a qcow2 image, either empty or as an overlay on a raw base. */
export async function makeQcow2(file: string, sizeBytes: number, base?: string): Promise<string> {
  writeFileSync(file, '');
  const server = await Qcow2Server.start({ dataDir: dirname(file), qemu: testQemu() });
  const below = base === undefined ? null : { file: base, format: 'raw', likeness: '' };
  await server.create(file, copiedDisk({ sizeBytes }), below).finally(() => server.end());
  return file;
}

/** A block device that lasts as long as this process. Null where this user cannot have loop devices. */
export function loopDevice(file: string, content: Buffer): string | null {
  writeFileSync(file, content);
  const { status, stdout } = spawnSync('losetup', ['--find', '--show', file], { encoding: 'utf8' });
  if (status !== 0) return null;
  const device = stdout.trim();
  // The kernel defers the detach until the last descriptor is closed.
  openSync(device, 'r');
  execFileSync('losetup', ['--detach', device]);
  return device;
}

/** Runs a qemu-io command through the device, as if the guest had issued it. */
export async function asGuest(qmp: Qmp, device: string, command: string): Promise<void> {
  const line = `qemu-io -d /machine/peripheral/${device}/virtio-backend "${command}"`;
  const complaint = await qmp.ask<string>('human-monitor-command', { 'command-line': line });
  if (complaint !== '') throw new Error(complaint);
}

/**
 * Reads a drive or block node by running a backup job into `scratch`, so that no dwcp code is
 * involved.
 */
export async function contentOf(qmp: Qmp, device: string, scratch: string): Promise<Buffer> {
  await qmp.ask('drive-backup', {
    'job-id': 'look',
    device,
    target: scratch,
    format: 'raw',
    sync: 'full',
  });
  await until(
    async () => (await qmp.ask<readonly object[]>('query-jobs')).length === 0,
    'a backup ends',
  );
  const content = readFileSync(scratch);
  rmSync(scratch);
  return content;
}

export async function applyChanges(
  store: ImageStore,
  decision: Decision<readonly ReservationChange[]>,
): Promise<void> {
  for (const change of await awaitDecision(store, decision)) {
    if (change.type === 'createFile') appendFileSync(change.file, '', { mode: 0o600 });
    else if (change.type === 'resizeFile') truncateSync(change.file, change.sizeBytes);
    else
      await toPromise((done) =>
        runStepsWithoutClock(
          applyImageChanges(store, () => [change]),
          done,
        ),
      );
  }
}

export function writeImageRecord(dataDir: string, record: ImageRecord): Promise<void> {
  return applyChanges(realImageStore(dataDir), () => [{ type: 'writeRecord', record }]);
}

/** A host's answer to a question about its files. */
export function answer<T>(done: Completion<T>, value: T): void {
  setImmediate(() => done(succeeded(value)));
}
