/** Runs `dwcp agent` with the fake hosts and VMs of `crowd.ts` added. */
import { Command } from 'commander';
import { addAgentCommand } from '../../src/cli/commands/agent.ts';
import * as library from '../../src/index.ts';
import { addCrowd } from './crowd.ts';

const program = new Command();
addAgentCommand(program, async () => ({
  ...library,
  startNode: async (options) => addCrowd(await library.startNode(options)),
}));
await program.parseAsync();
