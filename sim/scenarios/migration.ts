/**
 * The `migration` scenario: complete agents, and operators who keep migrating two VMs, under every
 * kind of fault.
 */

import { DAMAGED_RAM_PROBES } from '../agents/damaged-ram.ts';
import { HOLD_PROBES } from '../agents/holds.ts';
import type { MigrationInput, MigrationOptions } from '../agents/migration-options.ts';
import { MigrationRun, SLOTS } from '../agents/migration-run.ts';
import { migrationCheckers } from '../checkers/migration.ts';
import { lostVms, unsettled } from '../checkers/settled.ts';
import { QEMU_FAULTS } from '../hypervisor/qemu/faults.ts';
import { nodeState } from '../viewer/node-state.ts';
import type { ClientCall } from '../world/clients.ts';
import type { LabelledStream } from '../world/decisions.ts';
import type { FaultKind } from '../world/fault-plan.ts';
import type { Scenario } from '../world/scenario.ts';
import type { SimHost, World } from '../world/world.ts';

export type { MigrationInput, MigrationOptions };

const HOSTS = [3, 3, 3, 4, 5];
/** Destinations are drawn from this range, which divides evenly among 3, 4 and 5 hosts. */
const TARGETS = 60;

const MODELS: readonly (readonly FaultKind[])[] = [
  ['partition', 'clog', 'loss', 'slow'],
  ['reset', 'damage'],
  ['crash', 'pause'],
  ['clock'],
  ['disk-stall', 'disk-full', 'disk-fsync-error'],
  ['guest-kill'],
  ['power-loss'],
];
const POSTCOPY_PROBES = ['a QEMU arrived by post-copy', 'a guest waited for a page in post-copy'];
const SHARED_RAM_PROBES = [
  'a QEMU arrived by the direct path',
  'a destination QEMU was started again on its RAM',
  'a destination QEMU took over former RAM',
  'pages arrived before their QEMU started',
];

const QEMU_FAULT_PROBES = [
  ...Object.values(QEMU_FAULTS),
  'a loaded QEMU was silent',
  'a QEMU arrived after its copy started over',
];

const DISK_PROBES = [
  'a disk was compared',
  'a target was surveyed',
  'a VM returned to the image that it left',
  'a snapshot was taken during a migration',
];

const DIRECT_DISK_PROBES = [
  'a disk went along on the direct path',
  'a VM with a disk kept its pages after an agent died',
];

export function migrationScenario(change: MigrationOptions = {}): Scenario<MigrationInput> {
  const runs = new WeakMap<World, MigrationRun>();
  const runOf = (world: World): MigrationRun => {
    const known = runs.get(world);
    if (known !== undefined) return known;
    const fillsEarly = world.random('early pages').below(3) === 0;
    const run = new MigrationRun(world, { fillsEarly, ...change });
    runs.set(world, run);
    return run;
  };
  return {
    name: change.name ?? 'migration',
    depth: 'whole agents',
    describe:
      'whole agents: links, streams, guests of both kinds moved around, and who may run them',
    hosts: 3,
    boot: (host) => runOf(host.world).boot(host),
    clients: {
      next: nextInput,
      perform: (node: SimHost, { id, input }: ClientCall<MigrationInput>, done) => {
        runOf(node.world).perform(input, id, done);
      },
    },
    workload: { clients: 3, timeoutUs: 4_000_000 },
    vary: (random) => ({
      hosts: HOSTS[random.below(HOSTS.length)] as number,
      workload: { clients: random.between(3, 5), operations: random.between(1_000, 1_300) },
      ...(change.hasQemuFaults && random.below(3) === 0 ? { faultsMax: 0 } : {}),
    }),
    faults: MODELS.flat(),
    models: MODELS,
    faultyHostsMax: 3,
    checkers: migrationCheckers(runOf),
    progressed: ({ world }) => {
      const run = runOf(world);
      if (!run.progressed()) return false;
      const untrue = run.imageRecords.checkWhenHealed();
      if (untrue !== null) world.violate('image-records', untrue);
      return true;
    },
    unrecoverable: ({ world }) => {
      const view = runOf(world).view();
      const stuck = unsettled(view);
      if (stuck !== null) world.violate('progress', `stuck: ${stuck}`);
      return stuck === null ? lostVms(view).join('; ') : null;
    },
    stateOf: (host) => nodeState(runs.get(host.world)?.agents.node(host) ?? null),
    finalState: ({ world }) => runOf(world).agents.log.intervals,
    probes: [
      ...['a migration committed', 'a migration was cancelled', 'memory was compared'],
      ...['the log aborted a migration', 'an agent restarted with a fence'],
      ...['an agent restarted with an arrival', 'a QEMU resumed its guest by itself'],
      ...['a VM was started again by another owner', 'a page was held after a crash'],
      ...['a move went on after a cut', 'a move went on after an agent died'],
      ...['a link switched its mode while pages moved', 'a page was missing after a crash'],
      ...['a page went as a delta', 'a delta lacked its base', 'a page went by its content'],
      ...['the cache had lost a content', 'the cache found a content rotten'],
      ...['a refused page was sent whole', 'a link got the keys of a later session'],
      ...[
        'a chunk went out again as it was',
        'a chunk was encrypted again',
        'a key followed another',
      ],
      ...['a replayed frame ended its stream', 'a destination QEMU died with its pages'],
      ...(change.hasDisk ? DISK_PROBES : []),
      ...(change.hasSharedRam ? SHARED_RAM_PROBES : []),
      ...(change.hasDisk && change.hasSharedRam ? DIRECT_DISK_PROBES : []),
      ...(change.hasThrottle ? ['a VM was throttled'] : []),
      ...(change.hasDamagedRam ? DAMAGED_RAM_PROBES : []),
      ...(change.hasHolds ? HOLD_PROBES : []),
      ...(change.hasPostcopy ? POSTCOPY_PROBES : []),
      ...(change.hasQemuFaults ? QEMU_FAULT_PROBES : []),
      ...(change.hasBadRecords ? ['one record alone failed'] : []),
    ],
  };
}

function nextInput(random: LabelledStream): MigrationInput {
  const draw = random.below(100);
  const op =
    draw < 30
      ? 'migrate'
      : draw < 36
        ? 'cancel'
        : draw < 40
          ? 'limit'
          : draw < 42
            ? 'mode'
            : draw < 43
              ? 'stop'
              : 'look';
  return {
    op,
    slot: random.below(SLOTS.length),
    to: random.below(TARGETS),
    verify: (['after', 'strict', 'off'] as const)[random.below(3)] ?? 'off',
    maxDowntimeMs: [20, 100, 300][random.below(3)] ?? 300,
  };
}
