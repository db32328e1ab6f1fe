/** Routes each VM's address on the host that runs it. */
import { setTimeout as sleep } from 'node:timers/promises';
import { DwcpError, type DwcpNode } from 'dwcp';
import { requestAddress } from './allocator.ts';
import type { Network } from './network.ts';

export function routeVms(node: DwcpNode, network: Network): void {
  // No signal is aborted for a VM that left while no agent ran, or that was still on its way here.
  const inherited = new Set(network.routed());
  const sweep = (): void => {
    for (const vm of inherited)
      if (!mayBeHere(node, vm) && inherited.delete(vm)) network.unroute(vm);
  };
  sweep();
  node.events$.subscribe(sweep);

  const follow = async ({ vm, signal }: { vm: string; signal: AbortSignal }): Promise<void> => {
    inherited.delete(vm);
    signal.addEventListener('abort', () => {
      // An agent that stops leaves its VMs running.
      if (signal.reason.code !== 'ERR_DWCP_CLOSED') network.unroute(vm);
    });
    const address = await addressOf(node, vm, signal);
    if (!signal.aborted) await network.route(vm, address);
  };
  // `prepare` holds a VM back until it has its route. `run` covers those that were here first.
  node.eachVm({ prepare: follow, run: follow });
}

function mayBeHere(node: DwcpNode, vm: string): boolean {
  const isOpen = (phase: string) => !['completed', 'failed', 'cancelled'].includes(phase);
  return (
    node.guests().some(({ name }) => name === vm) ||
    node.migrations().some(({ guest, phase }) => guest === vm && isOpen(phase)) ||
    // A process that does not answer is in neither list.
    node.hostProblems?.().length !== 0
  );
}

async function addressOf(node: DwcpNode, vm: string, signal: AbortSignal): Promise<string> {
  for (; ; await sleep(300, null, { signal })) {
    try {
      const address = await requestAddress(node, vm);
      if (address) return address;
    } catch (error) {
      if (!(error instanceof DwcpError && error.isRetryable)) throw error;
    }
  }
}
