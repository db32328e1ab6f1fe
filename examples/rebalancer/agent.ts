/** A host agent that spreads VMs evenly. main.ts runs it on real hosts, scenario.ts on simulated ones. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type ActorDefinition, DwcpError, type DwcpNode, defineActor } from 'dwcp';
import protobuf from 'protobufjs';

const schema = 'syntax = "proto3"; message Query {} message Load { uint32 vms = 1; }';
const { root } = protobuf.parse(schema);

/** Tells another host how many VMs run here. */
export const load: ActorDefinition<null, object, { vms: number }> = defineActor({
  name: 'load',
  message: root.lookupType('Query'),
  reply: root.lookupType('Load'),
  initialState: () => null,
  behavior: (state, _query, { node, reply }) => {
    reply({ vms: runningVms(node).length });
    return state;
  },
});

export function runningVms(node: DwcpNode): string[] {
  return node.guests().flatMap(({ name, state }) => (state === 'running' ? [name] : []));
}

export async function agent(node: DwcpNode): Promise<never> {
  for (;;) {
    await sleep(500);
    // Hosts fail and locks are contested, so a failed round is ordinary: the next one tries again.
    await rebalance(node).catch((error) => {
      if (!(error instanceof DwcpError) || error.code === 'ERR_DWCP_CLOSED') throw error;
    });
  }
}

/** A document names the one host that may migrate, so that two never fill the same gap. */
async function rebalance(node: DwcpNode): Promise<void> {
  const locks = node.documents('locks', { parse: String });
  const lock = await locks.get('migration');
  // The planted bug: forget that a crash or a time-out can leave this host's own lock behind.
  if (lock?.value === node.id && process.env['PLANT_BUG'] === undefined) {
    return locks.delete('migration', { ifRevision: lock.revision });
  }
  if (lock !== null || (await emptierHost(node)) === undefined) return;
  const revision = await locks.put('migration', node.id, { ifRevision: 0 });
  try {
    const to = await emptierHost(node); // The loads may have changed before we had the lock.
    const [vm] = runningVms(node);
    if (to !== undefined && vm !== undefined) await node.migrate(vm, { to }).done;
  } finally {
    await locks.delete('migration', { ifRevision: revision });
  }
}

/** The first host that runs at least two VMs fewer than this one. */
async function emptierHost(node: DwcpNode): Promise<string | undefined> {
  for (const { id } of node.peers().filter(({ connected }) => connected)) {
    const { vms } = await node.actor(load, id).ask({}, { timeoutMs: 1000 });
    if (vms + 2 <= runningVms(node).length) return id;
  }
  return undefined;
}
