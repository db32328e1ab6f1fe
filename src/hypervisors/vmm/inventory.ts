/** Queries for the current configuration of a running QEMU. */
import { resolve } from 'node:path';
import type {
  DeviceDefinition,
  DriveDefinition,
  LiveVmDefinition,
} from '../../ports/vmm/definition.ts';
import { parseBackingChain } from '../../protocols/vmm/disks/backing-chain.ts';
import { unwrapSizeLimitedPath } from './definition.ts';
import type { QmpClient } from './qmp.ts';

interface BlockInfo {
  readonly device: string;
  readonly qdev?: string;
  readonly removable: boolean;
  readonly inserted?: {
    readonly file: string;
    readonly drv: string;
    readonly ro: boolean;
    readonly 'node-name'?: string;
    readonly image: unknown;
    readonly cache?: { readonly direct: boolean };
  };
}

interface QomProperty {
  readonly name: string;
  readonly type: string;
}

/** The containers of user-created devices, with and without an id. */
export const PERIPHERAL_CONTAINERS = ['/machine/peripheral', '/machine/peripheral-anon'];

/**
 * Reads the VM's definition. Relative paths resolve against QEMU's working directory, which the
 * caller passes.
 */
export async function readDefinition(
  qmp: QmpClient,
  workingDirectory: string,
): Promise<LiveVmDefinition> {
  const [machine, memory, cpus, drives, devices] = await Promise.all([
    qmp.ask<string>('qom-get', { path: '/machine', property: 'type' }),
    qmp.ask<{ readonly 'base-memory': number }>('query-memory-size-summary'),
    qmp.ask<readonly { readonly 'qom-path': string }[]>('query-cpus-fast'),
    readDrives(qmp, workingDirectory),
    readDevices(qmp),
  ]);
  const firstCpuPath = cpus[0]?.['qom-path'] ?? '';
  return {
    machine: machine.replace(/-machine$/, ''),
    cpuModel: await qmp.ask<string>('qom-get', { path: firstCpuPath, property: 'type' }),
    cpuCount: cpus.length,
    memoryBytes: memory['base-memory'],
    devices,
    drives,
  };
}

export async function readDevices(qmp: QmpClient): Promise<readonly DeviceDefinition[]> {
  return (await Promise.all(PERIPHERAL_CONTAINERS.map((path) => qomChildrenOf(qmp, path)))).flat();
}

export async function readDrives(
  qmp: QmpClient,
  workingDirectory: string,
): Promise<readonly DriveDefinition[]> {
  return parseDrives(await qmp.ask('query-block'), workingDirectory);
}

/** Parses QEMU's reply to `query-block` into drives. Throws if the reply is malformed. */
export function parseDrives(answer: unknown, workingDirectory: string): readonly DriveDefinition[] {
  return (answer as readonly BlockInfo[]).map((block) => driveOf(block, workingDirectory));
}

export async function qomChildrenOf(
  qmp: QmpClient,
  path: string,
): Promise<readonly DeviceDefinition[]> {
  const properties = await qmp.ask<readonly QomProperty[]>('qom-list', { path });
  return properties.flatMap(({ name, type }) => {
    const child = /^child<(.+)>$/.exec(type)?.[1];
    return child === undefined ? [] : [{ path: `${path}/${name}`, type: child }];
  });
}

function driveOf(block: BlockInfo, workingDirectory: string): DriveDefinition {
  const { removable, inserted } = block;
  const device = qomPathOf(block.qdev ?? null);
  const commonFields = { name: block.device || (device ?? ''), device, isRemovable: removable };
  if (inserted === undefined) return { ...commonFields, medium: null };
  const { file, drv, ro } = inserted;
  const [top, ...backing] = parseBackingChain(inserted.image);
  return {
    ...commonFields,
    medium: {
      file: resolveImagePath(unwrapSizeLimitedPath(file), workingDirectory),
      format: drv,
      isReadOnly: ro,
      sizeBytes: top?.sizeBytes ?? 0,
      backingFiles: backing.map((image) => resolveImagePath(image.file, workingDirectory)),
      nodeName: inserted['node-name'] ?? '',
      isDirect: inserted.cache?.direct ?? false,
    },
  };
}

/** QEMU reports some devices by id instead of by path. */
function qomPathOf(device: string | null): string | null {
  return device === null || device.startsWith('/') ? device : `/machine/peripheral/${device}`;
}

/** Resolves `file` against `workingDirectory`. An address such as `nbd://...` stays unchanged. */
export function resolveImagePath(file: string, workingDirectory: string): string {
  return /^[^/]*:/.test(file) ? file : resolve(workingDirectory, file);
}
