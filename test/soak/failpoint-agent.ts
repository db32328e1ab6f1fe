/**
 * `dwcp agent` that can stop at a named step. It is the production agent with wrapped ports
 * (`test/integration/faults/faulty-dependencies.ts`). `--test-failpoints FILE` names the file that arms a
 * step. `--list` prints the steps. `--dial-through PREFIX` dials each peer at that prefix plus the
 * last octet of its address.
 */
import { Command } from 'commander';
import { realDependencies } from '../../src/actors/assembly/real-dependencies.ts';
import type { NodeDependencies } from '../../src/actors/assembly/start.ts';
import { startNodeFrom } from '../../src/actors/assembly/start.ts';
import type { GuestHandle } from '../../src/api.ts';
import { addAgentCommand } from '../../src/cli/commands/agent.ts';
import { type Library, loadLibrary } from '../../src/cli/library.ts';
import type { HostPort } from '../../src/ports/transport.ts';
import { assert } from '../../src/util/assert.ts';
import { faultyDependencies } from '../integration/faults/faulty-dependencies.ts';
import { migrationSteps } from './steps.ts';

interface Flags {
  readonly testFailpoints?: string;
  readonly dialThrough?: string;
}

async function library(flags: Flags): Promise<Library> {
  const loaded = await loadLibrary();
  assert(flags.testFailpoints !== undefined, '--test-failpoints names the file of the step');
  const { wrap, wrapGuest } = faultyDependencies(flags.testFailpoints);
  const wrapHandle = (handle: GuestHandle): GuestHandle => ({
    ...handle,
    open: async (host) => wrapGuest(await handle.open(host)),
  });
  return {
    ...loaded,
    startNode: (options) =>
      startNodeFrom(options, wrap(dialling(realDependencies(options), flags.dialThrough))),
    memoryGuest: (options) => wrapHandle(loaded.memoryGuest(options)),
    qemuGuest: (options) => wrapHandle(loaded.qemuGuest(options)),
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

const program = new Command('failpoint-agent')
  .option('--list', 'print the steps')
  .action((options: { readonly list?: true }, command: Command) => {
    if (options.list !== true) command.help();
    for (const kind of ['memory', 'qemu'] as const) {
      for (const { side, step } of migrationSteps()) console.log(`${kind}  ${side}  ${step}`);
    }
  });
let flags: Flags = {};
addAgentCommand(program, () => library(flags));
program.commands
  .find((command) => command.name() === 'agent')
  ?.option('--test-failpoints <file>', 'where a step is armed')
  .option('--dial-through <prefix>', 'such as 127.7.1')
  .hook('preAction', (command) => {
    flags = command.opts<Flags>();
  });
await program.parseAsync(process.argv);
