/**
 * Applies the planned faults that affect more than an agent: connection resets, killed VMs and
 * power losses.
 */
import { storageOf } from '../hypervisor/disk/storage.ts';
import type { GuestProcess } from '../hypervisor/guest-process.ts';
import type { Fault } from '../world/fault-plan.ts';
import type { SimHost } from '../world/world.ts';
import type { SimAgents } from './agents.ts';

export function handleProcessFaults(agents: SimAgents): void {
  const { faultHandlers } = agents.world;
  faultHandlers.set('reset', (fault) => reset(agents, fault));
  faultHandlers.set('guest-kill', (fault) => killGuest(agents, fault));
  faultHandlers.set('power-loss', (fault) => {
    if (fault.kind === 'power-loss') losePower(agents, agents.world.hostAt(fault.host));
    return true;
  });
}

function reset({ world, tcp }: SimAgents, fault: Fault): boolean {
  if (fault.kind !== 'reset') return false;
  const from = world.hostAt(fault.from);
  const to = world.hostAt(fault.to);
  if (from === to) return false;
  tcp.reset(from, to, { both: [from, to], from: [from], to: [to] }[fault.told]);
  return true;
}

function killGuest(agents: SimAgents, fault: Fault): boolean {
  if (fault.kind !== 'guest-kill') return false;
  const host = agents.world.hostAt(fault.host);
  const alive = [...agents.guests(host).processes.values()].filter(({ isAlive }) => isAlive);
  if (alive.length === 0) return false;
  const process = alive[host.random('guest-kill').below(alive.length)];
  if (process === undefined) return false;
  kill(agents, process);
  return true;
}

/** Ends what outlives an agent: the host's VMs, and their unflushed writes. */
export function losePower(agents: SimAgents, host: SimHost): void {
  agents.powerLosses.set(host, (agents.powerLosses.get(host) ?? 0) + 1);
  storageOf(host).losePower();
  for (const process of agents.guests(host).processes.values()) {
    if (process.isAlive) kill(agents, process);
  }
}

function kill({ log }: SimAgents, process: GuestProcess): void {
  const history = log.vm(process.vm);
  if (process.instance >= (history.last?.instance ?? 0)) {
    history.lostBecause = `a fault killed its process on ${process.host}`;
  }
  process.kill();
}
