/**
 * `dwcp agent` with a fail point. It is the production agent, with its ports wrapped to report each
 * step. With `DWCP_DIAL_THROUGH`, such as 127.7.1, it dials each peer at that prefix plus the last
 * octet of its address.
 */
import { Command } from 'commander';
import { realDependencies } from '../../../src/actors/assembly/real-dependencies.ts';
import { type NodeDependencies, startNodeFrom } from '../../../src/actors/assembly/start.ts';
import type { GuestHandle } from '../../../src/api.ts';
import { addAgentCommand } from '../../../src/cli/commands/agent.ts';
import { type Library, loadLibrary } from '../../../src/cli/library.ts';
import type { HostPort } from '../../../src/ports/transport.ts';
import { assert } from '../../../src/util/assert.ts';
import { faultyDependencies } from './faulty-dependencies.ts';

const failPointFile = process.env['DWCP_FAIL_POINT'];
assert(failPointFile !== undefined, 'DWCP_FAIL_POINT names the file of the fail point');
const dialPrefix = process.env['DWCP_DIAL_THROUGH'];

async function faultyLibrary(path: string): Promise<Library> {
  const library = await loadLibrary();
  const { wrap, wrapGuest } = faultyDependencies(path);
  const wrapHandle = (handle: GuestHandle): GuestHandle => ({
    ...handle,
    open: async (host) => wrapGuest(await handle.open(host)),
  });
  return {
    ...library,
    startNode: (options) =>
      startNodeFrom(options, wrap(dialling(realDependencies(options), dialPrefix))),
    memoryGuest: (options) => wrapHandle(library.memoryGuest(options)),
    qemuGuest: (options) => wrapHandle(library.qemuGuest(options)),
  };
}

/** Routes this host's outgoing connections through addresses that the soak can cut. */
function dialling(dependencies: NodeDependencies, prefix: string | undefined): NodeDependencies {
  if (prefix === undefined) return dependencies;
  const through = ({ host, port }: HostPort): HostPort => ({
    host: `${prefix}.${host.split('.').at(-1)}`,
    port,
  });
  const { bulk } = dependencies;
  return {
    ...dependencies,
    bulk: {
      listen: (...args) => bulk.listen(...args),
      dial: (options) => bulk.dial({ ...options, address: through(options.address) }),
      openLink: (options) => bulk.openLink(options),
      contentCache: () => bulk.contentCache(),
      close: () => bulk.close(),
    },
    makeControlTransport: (identity) => {
      const control = dependencies.makeControlTransport(identity);
      return {
        listen: (...args) => control.listen(...args),
        dial: (address, peer, done) => control.dial(through(address), peer, done),
      };
    },
  };
}

const program = new Command('faulty-agent');
addAgentCommand(program, () => faultyLibrary(failPointFile));
await program.parseAsync(process.argv);
