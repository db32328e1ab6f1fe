/** The parts of QEMU's answers about drives and block nodes that hold run-time state. */
import { idOf } from '../../vmm/definition.ts';
import type { QmpClient } from '../../vmm/qmp.ts';

export interface Block {
  /** Empty for a drive that a device made for a `-blockdev` node. */
  readonly device: string;
  readonly qdev?: string;
  readonly inserted?: Node;
}

export interface Node {
  readonly 'node-name': string;
  readonly drv: string;
  readonly file: string;
  readonly ro: boolean;
  readonly image: { readonly 'virtual-size': number };
  readonly detect_zeroes: string;
  readonly write_threshold: number;
  readonly cache: { readonly writeback: boolean; readonly 'no-flush': boolean };
  readonly 'dirty-bitmaps'?: readonly Bitmap[];
}

export interface Bitmap {
  /** Absent for a block job's own bitmap. */
  readonly name?: string;
  readonly granularity: number;
  readonly persistent: boolean;
  readonly inconsistent?: boolean;
}

export function readBlocks(qmp: QmpClient): Promise<readonly Block[]> {
  return qmp.ask('query-block');
}

export function readNodes(qmp: QmpClient): Promise<readonly Node[]> {
  return qmp.ask('query-named-block-nodes', { flat: true });
}

export function driveName({ device, qdev = '' }: Block): string {
  return device || idOf(qdev);
}
