/** This host's part in starting or stopping a VM, whichever agent took the request. */
import { z } from 'zod';
import type { StartNodeOptions } from '../../../api.ts';
import { ImageRecords } from '../../../hypervisors/qemu/disks/images/records.ts';
import { DEFAULT_QEMU } from '../../../hypervisors/qemu-guest.ts';
import type { GuestHandle } from '../../../ports/hypervisor.ts';
import { NO_FENCING } from '../../../ports/vms.ts';
import type { OwnershipAnswer, OwnershipCommand } from '../../../protocols/ownership/types.ts';
import { runFencingCommand } from '../../../system/fencing-command.ts';
import { DwcpError, failed } from '../../../util/errors.ts';
import { nodeId } from '../../../util/input/name.ts';
import { promised } from '../../../util/promised.ts';
import { notTaken } from '../../consensus/change-errors.ts';
import { Shelf } from '../../consensus/shelf.ts';
import type { SpawnedNode } from '../../node/spawn.ts';
import { checked, name, vmName } from '../schemas.ts';
import { tooManyCalls } from './calls.ts';
import { checkImages, DEFINITIONS, type Definition, guestOf } from './definition.ts';
import { Fence } from './fence.ts';

export type VmRequest =
  /** The receiver claimed a VM that is to start elsewhere. */
  | { readonly type: 'giveUp'; readonly vm: string }
  /** As `giveUp`, on an operator's word that the VM does not run on the receiver. */
  | { readonly type: 'alreadyOff'; readonly vm: string }
  | { readonly type: 'start'; readonly vm: string }
  /** The receiver is to restart the VM of a dead host. */
  | { readonly type: 'inherit'; readonly vm: string }
  /** To voters under PBFT, where the heir's claim needs their word. */
  | { readonly type: 'vouch'; readonly vm: string; readonly heir: string }
  | { readonly type: 'stop'; readonly vm: string; readonly force: boolean };

const requestSchema: z.ZodType<VmRequest> = z.discriminatedUnion('type', [
  z.object({ type: z.enum(['giveUp', 'alreadyOff', 'start', 'inherit']), vm: vmName }),
  z.object({
    type: z.literal('vouch'),
    vm: vmName,
    heir: name.refine((id) => nodeId.read(id) === id),
  }),
  z.object({ type: z.literal('stop'), vm: vmName, force: z.boolean() }),
]);

const PATIENCE_MS = 10_000;

export interface VmHostParts {
  readonly options: StartNodeOptions;
  readonly node: SpawnedNode;
  readonly adopt: (guest: GuestHandle) => Promise<string>;
}

export class VmHost {
  readonly definitions: Shelf<Definition>;
  readonly fence: Fence;
  readonly #parts: VmHostParts;

  constructor(parts: VmHostParts) {
    this.#parts = parts;
    this.definitions = new Shelf(parts.node.placement.parts, DEFINITIONS);
    this.fence = fenceOf(parts);
  }

  get trustsPeers(): boolean {
    return this.#parts.node.ownership.group().consensus?.engine === 'raft';
  }

  /** Without trust, the word of one host must not start or end a guest on another host. */
  async servePeer(said: unknown): Promise<unknown> {
    const request = checked(requestSchema, said, 'a request about a VM', 'Update all agents.');
    const isProvenHere = request.type === 'inherit' || request.type === 'vouch';
    if (this.trustsPeers || isProvenHere) return await this.serve(request);
    const { id } = this.#parts.options;
    const what = `"${id}" takes no orders from other hosts while the group runs pbft`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: `Ask the agent of ${id}.` });
  }

  async serve(request: VmRequest): Promise<unknown> {
    const { node } = this.#parts;
    switch (request.type) {
      case 'giveUp':
      case 'alreadyOff': {
        const isSaidOff = request.type === 'alreadyOff';
        return promised((done) => node.adoption.giveUp(request.vm, isSaidOff, done));
      }
      case 'start':
        return this.#parts.adopt(await this.#guest(request.vm));
      case 'inherit':
        return this.#inherit(request.vm);
      case 'vouch':
        return this.#vouch(request.vm, request.heir);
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

  /** Reading the definition takes a majority, so a host that is cut off fences nobody. */
  async #inherit(vm: string): Promise<void> {
    const { options, adopt } = this.#parts;
    const guest = await this.#guest(vm);
    guest.check?.();
    const epoch = await this.fence.secure(vm);
    const requireStillOff = this.fence.watchOwner(vm);
    // The claim waits for ever: applied after a time-out, it would leave a VM that nobody starts.
    await this.#propose({ type: 'claim', vm, epoch, host: options.id, operator: 'fencing' }, null);
    requireStillOff();
    await adopt(guest);
    options.logger?.warn({ audit: 'fencing', vm }, 'a VM of a fenced host was restarted here');
  }

  async #vouch(vm: string, inFavourOf: string): Promise<void> {
    await this.definition(vm);
    const epoch = await this.fence.secure(vm);
    const host = this.#parts.options.id;
    await this.#propose({ type: 'vouch', vm, epoch, host, inFavourOf }, PATIENCE_MS);
  }

  async #propose(command: OwnershipCommand, patienceMs: number | null): Promise<void> {
    const { ownership } = this.#parts.node;
    const answer = await promised<OwnershipAnswer>((done) =>
      ownership.propose(command, patienceMs, done),
    );
    if (!answer.ok) throw notTaken(answer.code);
  }

  async #guest(vm: string): Promise<GuestHandle> {
    const { id, qemu = DEFAULT_QEMU } = this.#parts.options;
    const definition = await this.definition(vm);
    checkImages(vm, definition, id, this.lastEpoch(vm));
    return guestOf(vm, definition.spec, qemu);
  }
}

function fenceOf({ options, node: { view, placement, ownership } }: VmHostParts): Fence {
  const {
    command = [],
    afterMs = NO_FENCING.afterMs,
    timeoutMs = NO_FENCING.timeoutMs,
  } = options.fencing ?? {};
  const fencing = { command, afterMs, timeoutMs };
  const stopped = new AbortController();
  view.events$.subscribe({ complete: () => stopped.abort() });
  const isDead = (host: string): boolean =>
    host !== options.id && view.unwell.get(host) === 'dead' && !view.links.has(host);
  return new Fence({
    ...placement.parts,
    fencing,
    deadHosts: () => [...view.unwell.keys()].filter(isDead),
    hasLeader: () => ownership.group().leader !== null,
    nowMs: () => performance.now(),
    run: (host) => {
      options.logger?.warn({ audit: 'fencing', host }, 'the fencing command runs');
      return runFencingCommand(fencing, host, stopped.signal);
    },
  });
}

export function undefinedVm(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `no VM "${vm}" is defined`, {
    hint: 'See the definitions with "dwcp vm list --defined", and add one with "dwcp vm define".',
  });
}
