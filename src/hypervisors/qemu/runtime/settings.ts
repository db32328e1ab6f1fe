/**
 * The settings that a monitor can change and QEMU's migration does not carry. Both hosts read them
 * in the same way. A source sends only names and values, and the destination chooses the commands.
 */

import type { DeviceDefinition } from '../../../ports/vmm/definition.ts';
import { DWCP_WRITE_THRESHOLD } from '../../../protocols/vmm/handover/written-blocks.ts';
import { nullIfQemuRefused } from '../../../protocols/vmm/machine.ts';
import { command, type QmpCommand } from '../../../protocols/vmm/qmp-sequence.ts';
import { deviceIdOf } from '../../vmm/definition.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { driveName, type QmpBlockInfo, type QmpBlockNode } from './blocks.ts';
import type { QemuObject } from './objects.ts';

export interface RunTimeSetting {
  /** Unique within a VM, and in the operator's terms. */
  readonly name: string;
  readonly value: unknown;
  /** The value that needs no mention. Absent if the value is always sent. */
  readonly unset?: unknown;
  /** A difference affects data, isolation or reachability. */
  readonly isVital?: boolean;
  /** Absent for what can only be compared. */
  readonly set?: (value: unknown) => QmpCommand;
}

const IO_RATE_KEYS = ['bps', 'bps_rd', 'bps_wr', 'iops', 'iops_rd', 'iops_wr'];
const NO_IO_LIMITS = Object.fromEntries(IO_RATE_KEYS.map((rate) => [rate, 0]));
const IO_LIMIT_KEYS = [
  ...IO_RATE_KEYS.flatMap((r) => [r, `${r}_max`, `${r}_max_length`]),
  'iops_size',
  'group',
];

const THREAD_POOL_DEFAULTS = { 'aio-max-batch': 0, 'thread-pool-min': 0, 'thread-pool-max': 64 };
/** The properties that `qom-set` can change, with their usual values, by the type of their object. */
const PROPERTY_DEFAULTS_BY_TYPE: readonly (readonly [RegExp, Readonly<Record<string, unknown>>])[] =
  [
    [
      /^iothread$/,
      { 'poll-max-ns': 32768, 'poll-grow': 0, 'poll-shrink': 0, ...THREAD_POOL_DEFAULTS },
    ],
    [/^main-loop$/, THREAD_POOL_DEFAULTS],
    [/^memory-backend-/, { merge: true, dump: true }],
    [/^throttle-group$/, { limits: undefined }],
    [/^filter-/, { status: 'on', queue: 'all' }],
    [/^filter-buffer$/, { interval: undefined }],
  ];

/** Whether the object limits or redirects the VM's I/O. */
export function isIoLimiterOrFilter({ type }: QemuObject): boolean {
  return /^(?:throttle|filter)-/.test(type);
}

export function driveIoSettings(blocks: readonly QmpBlockInfo[]): readonly RunTimeSetting[] {
  return blocks.flatMap((block) => {
    const { device, qdev, inserted } = block;
    if (inserted === undefined || qdev === undefined) return [];
    const driveSuffix = `of drive ${driveName(block)}`;
    const target = device === '' ? { id: qdev } : { device };
    const set = (limits: unknown): QmpCommand =>
      command('block_set_io_throttle', { ...NO_IO_LIMITS, ...pickIoLimits(limits), ...target });
    return [
      {
        name: `the I/O limit ${driveSuffix}`,
        value: pickIoLimits(inserted),
        unset: {},
        isVital: true,
        set,
      },
      { name: `detect-zeroes ${driveSuffix}`, value: inserted.detect_zeroes, unset: 'off' },
      { name: `cache.no-flush ${driveSuffix}`, value: inserted.cache['no-flush'], unset: false },
    ];
  });
}

function pickIoLimits(values: unknown): object {
  const pairs = IO_LIMIT_KEYS.map((key) => [
    key,
    (values as Record<string, unknown> | null)?.[key],
  ]);
  return Object.fromEntries(pairs.filter(([, value]) => value));
}

/** A node that QEMU named is known by its drive, or else by its file. */
export function writeThresholdSettings(
  nodes: readonly QmpBlockNode[],
  blocks: readonly QmpBlockInfo[],
): readonly RunTimeSetting[] {
  return nodes.map(({ 'node-name': node, drv, file, write_threshold: threshold }) => {
    const value = threshold === DWCP_WRITE_THRESHOLD ? 0 : threshold;
    const block = blocks.find(({ inserted }) => inserted?.['node-name'] === node);
    const nodeLabel = `node ${node.startsWith('#') ? `${file} (${drv})` : node}`;
    const name = `the write threshold of ${block ? `drive ${driveName(block)}` : nodeLabel}`;
    const set = (bytes: unknown): QmpCommand =>
      command('block-set-write-threshold', { 'node-name': node, 'write-threshold': bytes });
    return { name, value, unset: 0, set };
  });
}

export function objectSettings(
  qmp: QmpClient,
  objects: readonly QemuObject[],
): Promise<readonly RunTimeSetting[]> {
  const propertyQueries = objects.flatMap((object) => {
    const { id, type } = object;
    const all = PROPERTY_DEFAULTS_BY_TYPE.flatMap(([types, defaultValues]) =>
      types.test(type) ? Object.entries(defaultValues) : [],
    );
    return all.map(([property, defaultValue]) => {
      const settingFields = { unset: defaultValue, isVital: isIoLimiterOrFilter(object) };
      return {
        path: `/objects/${id}`,
        ownerLabel: `object ${id}`,
        property,
        traits: settingFields,
      };
    });
  });
  return readProperties(qmp, propertyQueries);
}

/** QEMU refuses to change any other property of a device that exists, or migrates it itself. */
export function deviceSettings(
  qmp: QmpClient,
  devices: readonly DeviceDefinition[],
): Promise<readonly RunTimeSetting[]> {
  const propertyQueries = devices.map(({ path, type }) => {
    const isBalloon = type.startsWith('virtio-balloon');
    const property = isBalloon ? 'guest-stats-polling-interval' : 'bootindex';
    return {
      path,
      ownerLabel: `device ${deviceIdOf(path)}`,
      property,
      traits: { unset: isBalloon ? 0 : -1 },
    };
  });
  return readProperties(qmp, propertyQueries);
}

interface QomPropertyQuery {
  readonly path: string;
  readonly ownerLabel: string;
  readonly property: string;
  readonly traits: Partial<RunTimeSetting>;
}

/** Skips the properties that an object does not have. */
async function readProperties(
  qmp: QmpClient,
  propertyQueries: readonly QomPropertyQuery[],
): Promise<readonly RunTimeSetting[]> {
  const read = async ({
    path,
    ownerLabel,
    property,
    traits,
  }: QomPropertyQuery): Promise<RunTimeSetting> => ({
    name: `${property} of ${ownerLabel}`,
    value: await qmp
      .ask('qom-get', { path, property })
      .catch((error) => nullIfQemuRefused(error) ?? undefined),
    set: (value) => command('qom-set', { path, property, value }),
    ...traits,
  });
  const settings = await Promise.all(propertyQueries.map(read));
  return settings.filter(({ value }) => value !== undefined);
}

interface PciBus {
  readonly bus: number;
  readonly devices: readonly {
    readonly slot: number;
    readonly function: number;
    readonly id: { readonly vendor: number; readonly device: number };
  }[];
}

/**
 * The root PCI bus, where QEMU's default devices are. What lies behind a bridge shows only once a
 * guest has numbered the buses.
 */
export async function pciSlotSettings(qmp: QmpClient): Promise<readonly RunTimeSetting[]> {
  const buses = (await qmp.ask<readonly PciBus[]>('query-pci').catch(nullIfQemuRefused)) ?? [];
  return (buses.find(({ bus }) => bus === 0)?.devices ?? []).map(({ slot, function: fn, id }) => ({
    name: `the device in PCI slot ${slot.toString(16)}.${fn}`,
    value: [id.vendor, id.device].map((part) => part.toString(16).padStart(4, '0')).join(':'),
    unset: 'none',
    isVital: true,
  }));
}
