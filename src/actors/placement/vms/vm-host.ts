/** What this host does for whichever agent was asked to define, start or stop a VM. */
import { z } from 'zod';
import type { StartNodeOptions } from '../../../api.ts';
import { ImageRecords } from '../../../hypervisors/qemu/disks/images/records.ts';
import { DEFAULT_QEMU } from '../../../hypervisors/qemu-guest.ts';
import type { GuestHandle } from '../../../ports/hypervisor.ts';
import { DwcpError, failed } from '../../../util/errors.ts';
import { promised } from '../../../util/promised.ts';
import type { SpawnedNode } from '../../node/spawn.ts';
import { checked, vmName } from '../schemas.ts';
import { tooManyCalls } from './calls.ts';
import { checkImages, type Definition, definitionSchema, guestOf } from './definition.ts';
import { type DefinitionEntry, DefinitionStore, entrySchema } from './definitions.ts';

export type VmRequest =
  | { readonly type: 'read'; readonly vm: string }
  | { readonly type: 'write'; readonly entries: readonly DefinitionEntry[] }
  /** To the host that claimed a VM which is to start elsewhere. */
  | { readonly type: 'giveUp'; readonly vm: string }
  | { readonly type: 'start'; readonly vm: string; readonly definition: Definition }
  | { readonly type: 'stop'; readonly vm: string; readonly force: boolean };

/** So many of the largest definitions fit into a frame. */
export const ENTRIES_PER_WRITE = 8;

const requestSchema: z.ZodType<VmRequest> = z.discriminatedUnion('type', [
  z.object({ type: z.literal('read'), vm: vmName }),
  z.object({ type: z.literal('write'), entries: z.array(entrySchema).max(ENTRIES_PER_WRITE) }),
  z.object({ type: z.literal('giveUp'), vm: vmName }),
  z.object({ type: z.literal('start'), vm: vmName, definition: definitionSchema }),
  z.object({ type: z.literal('stop'), vm: vmName, force: z.boolean() }),
]);

export interface VmHostParts {
  readonly options: StartNodeOptions;
  readonly node: SpawnedNode;
  readonly adopt: (guest: GuestHandle) => Promise<string>;
}

export class VmHost {
  readonly store: DefinitionStore;
  readonly #parts: VmHostParts;

  constructor(parts: VmHostParts) {
    this.#parts = parts;
    this.store = new DefinitionStore(parts.node.placement.parts.storage);
  }

  async serve(said: unknown): Promise<unknown> {
    this.checkTrust();
    const request = checked(requestSchema, said, 'a request about a VM', 'Update all agents.');
    const { options, node, adopt } = this.#parts;
    switch (request.type) {
      case 'read':
        return (await this.store.entries()).get(request.vm) ?? null;
      case 'write':
        return Promise.all(request.entries.map((entry) => this.store.keep(entry)));
      case 'giveUp':
        return promised((done) => node.adoption.giveUp(request.vm, done));
      case 'start': {
        const { vm, definition } = request;
        checkImages(vm, definition, options.id, this.lastEpoch(vm));
        return adopt(guestOf(vm, definition.spec, options.qemu ?? DEFAULT_QEMU));
      }
      case 'stop':
        return promised<void>((done) => {
          const { vm: guestName, force } = request;
          const told = node.actor.tell({ type: 'stopGuest', guestName, force, done });
          if (told !== 'accepted') done(failed(tooManyCalls()));
        });
    }
  }

  /** The log forgets a VM that stops, while the records of images that moved stay. 0 where neither knows the VM. */
  lastEpoch(vm: string): number {
    const { options, node } = this.#parts;
    const images = new ImageRecords(options.dataDir).of(vm);
    return Math.max(node.ownership.get(vm)?.epoch ?? 0, ...images.map(({ epoch }) => epoch));
  }

  /** Without trust, the word of one host must not start or end a guest on another host. */
  checkTrust(): void {
    if (this.#parts.node.ownership.group().consensus?.engine === 'raft') return;
    const what = 'hosts that do not trust each other define, start and stop no VMs for each other';
    const hint = 'Start QEMU on its host, and then: dwcp vm adopt';
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint });
  }
}
