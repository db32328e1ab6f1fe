/**
 * Observes a VM as its operator and its guest see it, through the QMP monitor that follows it
 * across migrations.
 */
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { pidsWithArgument } from '../../src/hypervisors/process/find.ts';
import { openQmp } from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { Status, VmModel } from './model.ts';

interface Block {
  readonly device: string;
  readonly inserted?: { readonly file: string };
}

export interface Seen extends VmModel {
  /** The last counter value that the guest wrote to its disk. */
  readonly count: number;
}

const FAULTS = ['', 'the guest did not find on its disk what it wrote', 'the guest lost memory'];

/** The argument that identifies this VM's QEMU processes, including its destination QEMUs. */
export function processMarker(name: string): string {
  return `guest=${name}`;
}

export function processesOf(name: string): readonly number[] {
  return pidsWithArgument(processMarker(name));
}

/** Connects to the VM's monitor. Works only while the VM is in this data directory. */
export function withMonitor<T>(
  dataDir: string,
  name: string,
  work: (qmp: Qmp) => Promise<T>,
): Promise<T> {
  const guests = join(dataDir, 'qemu-guests');
  const directories = existsSync(guests) ? readdirSync(guests) : [];
  // An earlier copy of the VM on this host may have left a dead socket.
  return withSocket(
    directories.map((directory) => join(guests, directory, name)).filter(existsSync),
    work,
  );
}

/** Connects to the first of these QMP sockets that answers. */
export async function withSocket<T>(
  paths: readonly string[],
  work: (qmp: Qmp) => Promise<T>,
): Promise<T> {
  let qmp: Qmp | null = null;
  for (const path of paths) {
    qmp ??= await openQmp({ path, onEvent: () => {}, onClose: () => {} }).catch(() => null);
  }
  if (qmp === null) throw new Error(`no monitor answers at [${paths}]`);
  try {
    return await work(qmp);
  } finally {
    qmp.close();
  }
}

export async function inspectVm(qmp: Qmp): Promise<Seen> {
  const { status } = await qmp.ask<{ readonly status: string }>('query-status');
  const blocks = await qmp.ask<readonly Block[]>('query-block');
  const fileOf = (name: string): string | null => {
    return blocks.find(({ device }) => device === name)?.inserted?.file ?? null;
  };
  const children = await qmp.ask<readonly { readonly name: string; readonly type: string }[]>(
    'qom-list',
    { path: '/machine/peripheral' },
  );
  const plugged = children.filter(({ type }) => type.startsWith('child<'));
  return {
    // QEMU reports `prelaunch` for a VM that was reset while paused.
    status: status === 'prelaunch' ? 'paused' : (status as Status),
    devices: plugged.map(({ name }) => name).sort(),
    disc: fileOf('disc'),
    disk: fileOf('disk') ?? '',
    count: await readCount(qmp),
  };
}

/** Reads from the address at which `scripts/guests/writer.S` keeps its counter and fault code. */
async function readCount(qmp: Qmp): Promise<number> {
  const command = { 'command-line': 'xp /2wx 0x604' };
  const text = await qmp.ask<string>('human-monitor-command', command);
  const [, count = '0', fault = '0'] = /: 0x(\w+) 0x(\w+)/.exec(text) ?? [];
  const lost = FAULTS[Number.parseInt(fault, 16)] ?? 'the guest has a fault of its own';
  if (lost !== '') throw new Error(lost);
  return Number.parseInt(count, 16);
}
