/**
 * Decides how each of a backup tool's dirty bitmaps arrives. QEMU stores a persistent one in its
 * image, where the destination finds it if the image is shared. The others go in QEMU's stream.
 */
import type { CarriedBitmaps } from '../../../ports/qemu/launch-data.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { isDwcpName } from '../../../protocols/vmm/disks/bitmaps.ts';
import { DwcpError } from '../../../util/errors.ts';
import type { CommandOption } from '../../vmm/command-line.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { driveName, queryBlockDevices, queryBlockNodes } from './blocks.ts';
import { isNamedInOptions } from './running-vm.ts';

/** What QEMU's stream can hold. */
const BITMAP_NAME_BYTES_MAX = 255;
const NODE_ALIAS_PATTERN = /^[A-Za-z][\w.-]{0,254}$/;

export interface BitmapSelectionInputs {
  readonly qmp: QmpClient;
  /** The destination's command line. */
  readonly options: readonly CommandOption[];
  readonly copied: readonly Pick<CopiedDisk, 'nodeName' | 'file'>[];
  /** The backing files of the copied disks, which the destination may not have. */
  readonly mergedBackingFiles: readonly string[];
  readonly warnings: WarningCollector;
}

export async function chooseBitmapsToMigrate(
  source: BitmapSelectionInputs,
): Promise<readonly CarriedBitmaps[]> {
  const { qmp, options, copied, mergedBackingFiles, warnings } = source;
  const [blocks, nodes] = await Promise.all([queryBlockDevices(qmp), queryBlockNodes(qmp)]);
  return nodes.flatMap(({ 'node-name': node, file, ro, image, 'dirty-bitmaps': all = [] }) => {
    const block = blocks.find(({ inserted }) => inserted?.['node-name'] === node);
    const isMergedBackingFile = block === undefined && mergedBackingFiles.includes(file);
    const isCopied =
      isMergedBackingFile || copied.some((d) => d.nodeName === node || d.file === file);
    const alias =
      block?.device || (isNamedInOptions(node, options) && !isMergedBackingFile ? node : '');
    const names = all.flatMap(({ name, persistent, inconsistent = false }) => {
      if (name === undefined || isDwcpName(name) || (persistent && !isCopied)) return [];
      const fitsInStream =
        NODE_ALIAS_PATTERN.test(alias) && Buffer.byteLength(name) <= BITMAP_NAME_BYTES_MAX;
      if (fitsInStream && !inconsistent && !(persistent && ro)) return [name];
      const place = block === undefined ? file : `drive ${driveName(block)}`;
      warnings.warn(
        `dirty bitmap "${name}" of ${place} is left behind: make the next backup a full one`,
      );
      return [];
    });
    const sentBitmaps = all.filter(({ name = '' }) => names.includes(name));
    const bits = sentBitmaps.reduce(
      (sum, bitmap) => sum + Math.ceil(image['virtual-size'] / bitmap.granularity),
      0,
    );
    return names.length === 0 ? [] : [{ node, alias, names, bits }];
  });
}

/** The destination's check. QEMU would drop all bitmaps over one unknown disk, and carry on. */
export async function checkBitmapDisks(
  qmp: QmpClient,
  migratedBitmaps: readonly CarriedBitmaps[],
): Promise<void> {
  if (migratedBitmaps.length === 0) return;
  const [blocks, nodes] = await Promise.all([queryBlockDevices(qmp), queryBlockNodes(qmp)]);
  const knownNodeNames = new Set([
    ...blocks.map(({ device }) => device),
    ...nodes.map((n) => n['node-name']),
  ]);
  const bitmapsWithoutNode = migratedBitmaps.find(({ alias }) => !knownNodeNames.has(alias));
  if (bitmapsWithoutNode === undefined) return;
  const what = `the destination QEMU has no block node ${bitmapsWithoutNode.alias} for the dirty bitmap "${bitmapsWithoutNode.names[0]}"`;
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: 'Remove the bitmap with block-dirty-bitmap-remove, and make the next backup a full one.',
  });
}
