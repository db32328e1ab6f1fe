/** The parts of QEMU's answers about drives and block nodes that hold run-time state. */
import { deviceIdOf } from '../../vmm/definition.ts';
import type { QmpClient } from '../../vmm/qmp.ts';

export interface QmpBlockInfo {
  /** Empty for a drive that a device made for a `-blockdev` node. */
  readonly device: string;
  readonly qdev?: string;
  readonly inserted?: QmpBlockNode;
}

export interface QmpBlockNode {
  readonly 'node-name': string;
  readonly drv: string;
  readonly file: string;
  readonly ro: boolean;
  readonly image: { readonly 'virtual-size': number };
  readonly detect_zeroes: string;
  readonly write_threshold: number;
  readonly cache: { readonly writeback: boolean; readonly 'no-flush': boolean };
  readonly 'dirty-bitmaps'?: readonly QmpDirtyBitmap[];
}

export interface QmpDirtyBitmap {
  /** Absent for a block job's own bitmap. */
  readonly name?: string;
  readonly granularity: number;
  readonly persistent: boolean;
  readonly inconsistent?: boolean;
}

export function queryBlockDevices(qmp: QmpClient): Promise<readonly QmpBlockInfo[]> {
  return qmp.ask('query-block');
}

export function queryBlockNodes(qmp: QmpClient): Promise<readonly QmpBlockNode[]> {
  return qmp.ask('query-named-block-nodes', { flat: true });
}

export function driveName({ device, qdev = '' }: QmpBlockInfo): string {
  return device || deviceIdOf(qdev);
}
