/**
 * VMs that migrate over one link share their pages: the destination copies a page from a VM that has
 * brought it, instead of receiving it again. A link forgets those VMs five minutes after its last
 * transfer.
 */
import type { ProcessMemory } from '../memory.ts';

export const PAGE_SHARING_KEY_BYTES = 32;

export interface PageSharing {
  /** At the receiver: the key, in hex, with which the sender must hash pages. */
  readonly key: string;
  /** At the receiver: later transfers may copy the pages of this transfer from `memory`. */
  lend(transferId: number, memory: ProcessMemory): void;
  /**
   * At the sender, before the transfer opens: its first round refers to the pages of other such
   * transfers while the link encodes, and they may refer to its own.
   */
  use(transferId: number, key: string): void;
}
