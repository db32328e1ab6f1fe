/** Hands out addresses. Every host runs this actor, and the one with the lease decides. */
import {
  type ActorDefinition,
  type ActorType,
  type Documents,
  DwcpError,
  type DwcpNode,
  defineActor,
  type Lease,
} from 'dwcp';
import protobuf from 'protobufjs';
import type { Network } from './network.ts';

type Request = { vm: string };
/** An empty address means "ask again". */
type Answer = { address: string };

const schema = 'message Request { string vm = 1; } message Answer { string address = 1; }';
const { root } = protobuf.parse(`syntax = "proto3"; ${schema}`);
const ALLOCATOR: ActorType<Request, Answer> = {
  name: 'allocator',
  message: root.lookupType('Request'),
  reply: root.lookupType('Answer'),
};
const POOL = Array.from({ length: 254 }, (_, index) => `198.51.100.${index + 1}`);

/** Each address that is in use, with its VM. */
export function assignments(node: DwcpNode): Documents<string> {
  return node.documents('addresses', { parse: String });
}

/** Empty if the controller could not decide now. */
export async function requestAddress(node: DwcpNode, vm: string): Promise<string> {
  const controller = node.actor(ALLOCATOR, { holderOf: 'allocator' });
  return (await controller.ask({ vm }, { timeoutMs: 3000 })).address;
}

export function allocator(network: Network): ActorDefinition<{ lease?: Lease }, Request, Answer> {
  return defineActor({
    ...ALLOCATOR,
    initialState({ node, signal }) {
      const state: { lease?: Lease } = {};
      void node.elect('allocator', { ttlMs: 2000, signal }, (term) => {
        state.lease = term.lease;
        const announcing = setInterval(() => network.announce(), 250);
        term.signal.addEventListener('abort', () => clearInterval(announcing));
      });
      return state;
    },
    // One request at a time, so two VMs never see the same address as free.
    async behavior(state, { vm }, { node, reply }) {
      try {
        reply({ address: state.lease ? await allocate(node, vm, state.lease) : '' });
      } catch (error) {
        if (!(error instanceof DwcpError)) throw error;
        reply({ address: '' });
      }
      return state;
    },
  });
}

async function allocate(node: DwcpNode, vm: string, lease: Lease): Promise<string> {
  const taken = await assignments(node).list();
  // A request is repeated when its answer was lost.
  const own = taken.find(({ value }) => value === vm);
  if (own) return own.name;
  const free = POOL.find((address) => !taken.some(({ name }) => name === address));
  if (!free) return '';
  // The log refuses this write if another controller has taken over since the list was read.
  await assignments(node).put(free, vm, { ifHeld: lease });
  return free;
}
