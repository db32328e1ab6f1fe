/** What this host does for whichever agent was asked to start or stop a VM. */
import { z } from 'zod';
import type { StartNodeOptions } from '../../../api.ts';
import { ImageRecords } from '../../../hypervisors/qemu/disks/images/records.ts';
import { DEFAULT_QEMU } from '../../../hypervisors/qemu-guest.ts';
import type { GuestHandle } from '../../../ports/hypervisor.ts';
import { DwcpError, failed } from '../../../util/errors.ts';
import { promised } from '../../../util/promised.ts';
import { Shelf } from '../../consensus/shelf.ts';
import type { SpawnedNode } from '../../node/spawn.ts';
import { checked, vmName } from '../schemas.ts';
import { tooManyCalls } from './calls.ts';
import { checkImages, DEFINITIONS, type Definition, guestOf } from './definition.ts';

export type VmRequest =
  /** To the host that claimed a VM which is to start elsewhere. */
  | { readonly type: 'giveUp'; readonly vm: string }
  | { readonly type: 'start'; readonly vm: string }
  | { readonly type: 'stop'; readonly vm: string; readonly force: boolean };

const requestSchema: z.ZodType<VmRequest> = z.discriminatedUnion('type', [
  z.object({ type: z.literal('giveUp'), vm: vmName }),
  z.object({ type: z.literal('start'), vm: vmName }),
  z.object({ type: z.literal('stop'), vm: vmName, force: z.boolean() }),
]);

export interface VmHostParts {
  readonly options: StartNodeOptions;
  readonly node: SpawnedNode;
  readonly adopt: (guest: GuestHandle) => Promise<string>;
}

export class VmHost {
  readonly definitions: Shelf<Definition>;
  readonly #parts: VmHostParts;

  constructor(parts: VmHostParts) {
    this.#parts = parts;
    this.definitions = new Shelf(parts.node.placement.parts, DEFINITIONS);
  }

  get trustsPeers(): boolean {
    return this.#parts.node.ownership.group().consensus?.engine === 'raft';
  }

  /** Without trust, the word of one host must not start or end a guest on another host. */
  async servePeer(said: unknown): Promise<unknown> {
    const request = checked(requestSchema, said, 'a request about a VM', 'Update all agents.');
    if (this.trustsPeers) return await this.serve(request);
    const { id } = this.#parts.options;
    const what = `"${id}" takes no orders from other hosts while the group runs pbft`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: `Ask the agent of ${id}.` });
  }

  async serve(request: VmRequest): Promise<unknown> {
    const { node } = this.#parts;
    switch (request.type) {
      case 'giveUp':
        return promised((done) => node.adoption.giveUp(request.vm, done));
      case 'start':
        return this.#parts.adopt(await this.#guest(request.vm));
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

  /** The latest definition: no VM starts from a definition that was replaced before the call. */
  async definition(vm: string): Promise<Definition> {
    await promised<void>((done) => this.definitions.catchUp(done));
    const definition = this.definitions.get(vm);
    if (definition === null) throw undefinedVm(vm);
    return definition;
  }

  async #guest(vm: string): Promise<GuestHandle> {
    const { id, qemu = DEFAULT_QEMU } = this.#parts.options;
    const definition = await this.definition(vm);
    checkImages(vm, definition, id, this.lastEpoch(vm));
    return guestOf(vm, definition.spec, qemu);
  }
}

export function undefinedVm(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `no VM "${vm}" is defined`, {
    hint: 'See the definitions with "dwcp vm list --defined", and add one with "dwcp vm define".',
  });
}
