/** Routes each VM's address on the host that runs it. main.ts runs this on real hosts, scenario.ts on simulated ones. */
import { setTimeout as sleep } from 'node:timers/promises';
import { DwcpError, type DwcpNode } from 'dwcp';
import { requestAddress } from './allocator.js';
import type { Network } from './network.js';

export function routeVms(node: DwcpNode, network: Network): void {
  // A VM may have left or ended while no agent ran.
  const here = [...node.guests().map(({ name }) => name), ...node.migrations().map(({ guest }) => guest)];
  for (const vm of network.routed()) if (!here.includes(vm)) network.unroute(vm);

  const follow = async ({ vm, signal }: { vm: string; signal: AbortSignal }): Promise<void> => {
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
