/** The `migration` scenario in a cluster whose operators keep switching between Raft and PBFT. */
import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import type { Scenario } from '../world/scenario.ts';
import type { SimHost, World } from '../world/world.ts';
import { type MigrationInput, migrationScenario } from './migration.ts';

const CHAOS_US = 30_000_000;
const CHANGE_REQUEST_TTL_US = 4_000_000;
const ASK_EVERY_US = 700_000;
/** A fifth host has no vote. */
const VOTERS = ['host-0', 'host-1', 'host-2', 'host-3'];

export function erasScenario(): Scenario<MigrationInput> {
  const nodes = new WeakMap<SimHost, SpawnedNode>();
  const migrationWorkload = migrationScenario({
    name: 'eras',
    voters: VOTERS,
    onStarted: (host, node) => {
      nodes.set(host, node);
      operate(host, node);
    },
    onLog: (host, { era, engine, accused }) => {
      const { world } = host;
      if (accused !== undefined)
        world.violate('nobody-honest-accused', `${host.name} convicts ${accused}`);
      if (era === undefined) return;
      const isMigrating = nodes
        .get(host)
        ?.ownership.list()
        .some(({ migration }) => migration !== null);
      world.sometimes(`${engine} began during a move`, isMigrating === true);
    },
  });
  const standings = ({ hosts }: World): readonly string[] =>
    hosts.map((host) => {
      const { consensus, problem } = nodes.get(host)?.ownership.group() ?? {};
      return `${consensus?.engine} ${consensus?.era} ${problem ?? 'works'}`;
    });
  const isUnited = (world: World): boolean =>
    standings(world).every((each, _, [first]) => each === first && /^raft \d+ works$/.test(each));
  return {
    ...migrationWorkload,
    describe: 'whole agents move VMs while their group changes between Raft and PBFT',
    hosts: VOTERS.length,
    vary: (random) => ({
      hosts: VOTERS.length + random.below(2),
      workload: { clients: 3, operations: 500 },
    }),
    timing: { chaosUs: CHAOS_US, progressUs: 90_000_000 },
    progressed: (run) => migrationWorkload.progressed?.(run) === true && isUnited(run.world),
    unrecoverable: (run) => {
      const { world } = run;
      if (!isUnited(world)) world.violate('one-era', standings(world).join('; '));
      return migrationWorkload.unrecoverable?.(run) ?? null;
    },
    probes: ['a migration committed', 'pbft began during a move', 'raft began during a move'],
  };
}

/**
 * Keeps requesting an engine, the same one on all hosts at any time. The last request is for Raft,
 * under which a single operator can claim a lost VM.
 */
function operate(host: SimHost, node: SpawnedNode): void {
  host.after(ASK_EVERY_US, 'operator', () => {
    const { nowUs } = host.world;
    const engine =
      nowUs < CHAOS_US && Math.floor(nowUs / CHANGE_REQUEST_TTL_US) % 2 === 1 ? 'pbft' : 'raft';
    node.changes.tell({ type: 'change', change: { type: 'consensus', engine }, done: () => {} });
    operate(host, node);
  });
}
