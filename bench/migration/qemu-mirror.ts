/** QEMU's own copy of a local qcow2 disk: a block mirror over NBD, driven as libvirt drives it. */
import { execFile } from 'node:child_process';
import { dirname } from 'node:path';
import { promisify } from 'node:util';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import { freePort } from '../../src/lab/free-ports.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { assert } from '../../src/util/assert.ts';
import { until } from '../until.ts';
import type { SavedVm } from './qemu-vm.ts';

interface ImageInfo {
  readonly 'virtual-size': number;
  readonly 'backing-filename'?: string;
}

const DRIVE = 'virtio0';
const MIRRORED_WITHIN_MS = 1_200_000;

export async function qemuImg({ binary, env }: QemuBinary, ...args: string[]): Promise<string> {
  const PATH = `${dirname(binary)}:${process.env['PATH']}`;
  return (await promisify(execFile)('qemu-img', args, { env: { ...env, PATH } })).stdout;
}

/** The VM as its destination runs it: on an empty image of the same size, and on the same base. */
export async function withEmptyDisk<Vm extends SavedVm>(vm: Vm): Promise<Vm> {
  const { qemu, localDisk } = vm;
  if (localDisk === undefined) return vm;
  const copy = `${localDisk}.copy`;
  const info: ImageInfo = JSON.parse(await qemuImg(qemu, 'info', '-U', '--output=json', localDisk));
  const base = info['backing-filename'];
  const backing = base === undefined ? [] : ['-F', 'raw', '-b', base];
  await qemuImg(qemu, 'create', '-f', 'qcow2', ...backing, copy, `${info['virtual-size']}`);
  const moved = (arg: string) => arg.replace(`file=${localDisk},`, `file=${copy},discard=unmap,`);
  return { ...vm, args: vm.args.map(moved) };
}

/** Resolves when the mirror has caught up. It sends neither zeros nor what an overlay's base holds. */
export async function startMirror(source: Qmp, target: Qmp, host: string): Promise<void> {
  const server = { host, port: `${await freePort()}` };
  await target.ask('nbd-server-start', { addr: { type: 'inet', data: server } });
  await target.ask('nbd-server-add', { device: DRIVE, writable: true });
  await source.ask('blockdev-add', {
    driver: 'nbd',
    'node-name': 'copy',
    export: DRIVE,
    server: { type: 'inet', ...server },
    discard: 'unmap',
    'detect-zeroes': 'unmap',
  });
  await source.ask('blockdev-mirror', {
    'job-id': 'mirror',
    device: DRIVE,
    target: 'copy',
    'auto-dismiss': false,
    sync: 'top',
    granularity: 4096,
  });
  await reaches(source, 'ready', 50);
  const capabilities = [{ capability: 'pause-before-switchover', state: true }];
  await source.ask('migrate-set-capabilities', { capabilities });
}

/** To call when the VM is paused. Mirrors the last writes, and lets the migration go on. */
export async function finishMirror(source: Qmp, target: Qmp): Promise<void> {
  await source.ask('block-job-cancel', { device: 'mirror' });
  await reaches(source, 'concluded', 1);
  await source.ask('job-dismiss', { id: 'mirror' });
  await source.ask('blockdev-del', { 'node-name': 'copy' });
  await target.ask('nbd-server-stop');
  await source.ask('migrate-continue', { state: 'pre-switchover' });
}

async function reaches(source: Qmp, status: string, everyMs: number): Promise<void> {
  const isReached = async (): Promise<boolean> => {
    const [job] = await source.ask<{ status: string; error?: string }[]>('query-jobs');
    assert(job?.error === undefined, `the mirror works: ${job?.error}`);
    return job?.status === status;
  };
  await until(isReached, `the mirror is ${status}`, { everyMs, withinMs: MIRRORED_WITHIN_MS });
}
