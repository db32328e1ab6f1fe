/** node main.js CONFIG BRIDGE [STATE_DIRECTORY]: runs in place of `dwcp agent`. */
import { startAgent } from 'dwcp';
import { routeVms } from './agent.js';
import { allocator } from './allocator.js';
import { kernelNetwork } from './network.js';

const [config, bridge, directory = '/run/vm-addresses'] = process.argv.slice(2);
if (bridge === undefined) throw new Error("name the agent's configuration and the VMs' bridge");

const network = kernelNetwork(bridge, directory);
await startAgent({
  config,
  actors: [allocator(network)],
  onStart: (node) => routeVms(node, network),
  manageProcess: true,
});
