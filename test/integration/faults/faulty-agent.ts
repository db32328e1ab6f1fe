/**
 * `dwcp agent` with a fail point. It is the production agent, with its ports wrapped to report each
 * step.
 */
import { Command } from 'commander';
import { realDependencies } from '../../../src/actors/assembly/real-dependencies.ts';
import { startNodeFrom } from '../../../src/actors/assembly/start.ts';
import type { GuestHandle } from '../../../src/api.ts';
import { addAgentCommand } from '../../../src/cli/commands/agent.ts';
import { type Library, loadLibrary } from '../../../src/cli/library.ts';
import { assert } from '../../../src/util/assert.ts';
import { faultyDependencies } from './faulty-dependencies.ts';

const failPointFile = process.env['DWCP_FAIL_POINT'];
assert(failPointFile !== undefined, 'DWCP_FAIL_POINT names the file of the fail point');

async function faultyLibrary(path: string): Promise<Library> {
  const library = await loadLibrary();
  const { wrap, wrapGuest } = faultyDependencies(path);
  const wrapHandle = (handle: GuestHandle): GuestHandle => ({
    ...handle,
    open: async (host) => wrapGuest(await handle.open(host)),
  });
  return {
    ...library,
    startNode: (options) => startNodeFrom(options, wrap(realDependencies(options))),
    memoryGuest: (options) => wrapHandle(library.memoryGuest(options)),
    qemuGuest: (options) => wrapHandle(library.qemuGuest(options)),
  };
}

const program = new Command('faulty-agent');
addAgentCommand(program, () => faultyLibrary(failPointFile));
await program.parseAsync(process.argv);
