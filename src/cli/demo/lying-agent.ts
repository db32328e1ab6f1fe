/** A dishonest `dwcp agent`, which sends conflicting votes and claims other hosts' VMs. */
import { Command } from 'commander';
import { realDependencies } from '../../actors/assembly/real-dependencies.ts';
import { startNodeFrom } from '../../actors/assembly/start.ts';
import { consensusGroupNameOf } from '../../actors/consensus/engine.ts';
import { configuredInitialVoters } from '../../actors/consensus/voters.ts';
import { createPbftDependencies } from '../../actors/pbft/open.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import { NodeDisk } from '../../storage/node-disk.ts';
import { sha256Hex } from '../../system/sha256.ts';
import { toPromise } from '../../util/promised.ts';
import { addAgentCommand } from '../commands/agent.ts';
import { type Library, loadLibrary } from '../library.ts';
import { equivocator } from './equivocator.ts';

/** The host that gets the false votes. */
const DECEIVED_HOST = 'b';
const CLAIM_INTERVAL_MS = 300;
const CLAIM_TIMEOUT_MS = 5_000;

async function loadByzantineLibrary(): Promise<Library> {
  const library = await loadLibrary();
  return {
    ...library,
    startNode: async (options) => {
      const disk = new NodeDisk(options.dataDir);
      return await startNodeFrom(options, {
        ...realDependencies(options),
        onSpawned: ({ ownership }) => keepClaimingOthersVms(options.id, ownership),
        makePbft: () => ({
          open: (storage, identity) => {
            const members = configuredInitialVoters(options);
            const self = members.indexOf(options.id) + 1;
            const tamper = equivocator(consensusGroupNameOf(members, sha256Hex), self, [
              DECEIVED_HOST,
            ]);
            return createPbftDependencies({ disk, storage, identity }, tamper);
          },
          close: () => toPromise<void>((done) => disk.close(done)),
        }),
      });
    },
  };
}

/** Keeps claiming every other host's VM, as if that host were dead. An honest agent would refuse to propose that. */
function keepClaimingOthersVms(host: string, ownership: Ownership): void {
  const timer = setInterval(() => {
    for (const { vm, owner, epoch } of ownership.list()) {
      if (owner === host) continue;
      ownership.propose(
        [{ type: 'claim', vm, epoch, host, operator: 'liar' }],
        CLAIM_TIMEOUT_MS,
        () => {},
      );
    }
  }, CLAIM_INTERVAL_MS);
  timer.unref();
}

const program = new Command('lying-agent');
addAgentCommand(program, loadByzantineLibrary);
await program.parseAsync(process.argv);
