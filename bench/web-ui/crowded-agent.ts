/** Takes the place of `dwcp agent --json`, with the fake hosts and VMs of `crowd.ts` added. */
import { parseArgs } from 'node:util';
import { launchAgent } from '../../src/agent/lifecycle/launch.ts';
import * as library from '../../src/index.ts';
import { assert } from '../../src/util/assert.ts';
import { addFakeFleet } from './crowd.ts';

const { config } = parseArgs({
  options: { config: { type: 'string' }, json: { type: 'boolean' } },
  allowPositionals: true,
}).values;
assert(config !== undefined, 'the demo cluster names a configuration file');

await launchAgent(
  { config, manageProcess: true },
  {
    loadLibrary: async () => ({
      ...library,
      startNode: async (options) => addFakeFleet(await library.startNode(options)),
    }),
    logFormat: 'json',
    onReady: (fields) => console.log(JSON.stringify({ type: 'ready', ...fields })),
  },
);
