/**
 * Describes a QEMU VM for a migration. It also remembers whether the VM's RAM can be copied
 * directly (shared RAM) or must go through QEMU's migration stream.
 */

import type {
  GuestDescription,
  MemoryPath,
  MigrationRequestOptions,
} from '../../../ports/hypervisor.ts';
import type { RamProbeResult } from '../../../ports/qemu/guest.ts';
import type { InspectedLaunch, QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { MigrationSettings } from '../../../ports/vmm/process.ts';
import { cannotHoldMigrationError } from '../../../protocols/migration/unholdable.ts';
import { withMemoryLayout } from '../../../protocols/vmm/memory-blocks.ts';
import { chooseDataPath } from '../../../protocols/vmm/source/data-path.ts';
import { nestingObstacle } from '../../../protocols/vmm/source/nesting.ts';
import type { Completion } from '../../../util/errors.ts';
import { call, type Steps, startCall } from '../../../util/steps.ts';
import { pickDiskDescription } from '../../vmm/disk-parameters.ts';
import { qmpSequenceSteps } from '../../vmm/run-qmp-sequence.ts';
import type { InspectedDataPathFacts } from '../source/open.ts';
import type { QemuGuestDependencies } from './dependencies.ts';
import type { MigrationSettingsRestorer } from './settings-restorer.ts';

const UNOBSTRUCTED_DATA_PATH_FACTS: InspectedDataPathFacts = {
  directPathObstacle: null,
  isDirectMemoryFlagOn: () => true,
};

export class GuestDescriber {
  readonly #dependencies: QemuGuestDependencies;
  readonly #settings: MigrationSettingsRestorer;
  #dataPathFacts: InspectedDataPathFacts | null = null;
  /**
   * The callers waiting for the first probe of the VM's RAM. Concurrent callers share one probe, so
   * that a late result cannot overwrite a newer one.
   */
  readonly #ramProbeWaiters: Completion<RamProbeResult>[] = [];

  constructor(dependencies: QemuGuestDependencies, settings: MigrationSettingsRestorer) {
    this.#dependencies = dependencies;
    this.#settings = settings;
  }

  get found(): InspectedDataPathFacts {
    return this.#dataPathFacts ?? UNOBSTRUCTED_DATA_PATH_FACTS;
  }

  /**
   * How the VM's RAM would be sent by a migration with default options. Null until the RAM has been
   * probed.
   */
  get memory(): MemoryPath | null {
    if (this.#dataPathFacts === null) return null;
    return chooseDataPath({ ...this.#dataPathFacts, mayPostcopy: false, prepared: null }).memory;
  }

  *probeRamOnce(): Steps<void> {
    if (this.#dataPathFacts !== null) return;
    const { obstacle } = yield* call<RamProbeResult>((done) => {
      if (this.#ramProbeWaiters.push(done) > 1) return;
      this.#dependencies.inspector.probeRam((outcome) => {
        for (const waiting of this.#ramProbeWaiters.splice(0)) waiting(outcome);
      });
    });
    if (this.#dataPathFacts !== null) return;
    this.#dataPathFacts = { ...UNOBSTRUCTED_DATA_PATH_FACTS, directPathObstacle: obstacle };
    this.#dependencies.inspector.prefetchBootFileHashes?.();
  }

  *describe(options: MigrationRequestOptions): Steps<GuestDescription<QemuLaunch>> {
    const { inspector, description, process } = this.#dependencies;
    const { mayPostcopy = false, mayGoDirect: mayUseDirectPath } = options;
    // Each of these waits for QEMU, /proc and files in turn, so they overlap well.
    const probe = startCall<RamProbeResult>((done) => inspector.probeRam(done));
    const originalSettings = startCall<MigrationSettings>((done) =>
      this.#settings.readOriginalSettings(done),
    );
    const launch = yield* call<InspectedLaunch>((done) => inspector.describeLaunch(options, done));
    const settings = yield* originalSettings;
    const ram = yield* probe;
    const obstacle = ram.obstacle ?? (yield* qmpSequenceSteps(process, nestingObstacle()));
    // `mayGoDirect` reads the feature flag that lets dwcp copy the RAM itself, bypassing QEMU's
    // stream. Read the flag at most once and keep the value, so that the migration uses the same
    // method that is announced to the destination here.
    let cachedDirectPathFlag: boolean | undefined;
    const isDirectPathFlagOn = (): boolean =>
      (cachedDirectPathFlag ??= mayUseDirectPath?.() ?? true);
    const found = { directPathObstacle: obstacle, isDirectMemoryFlagOn: isDirectPathFlagOn };
    const { dataPath, reason } = chooseDataPath({ ...found, mayPostcopy, prepared: null }).memory;
    this.#dataPathFacts = { ...found, isDirectMemoryFlagOn: () => cachedDirectPathFlag ?? true };
    if (options.hold && reason !== null) throw cannotHoldMigrationError(description.name, reason);
    const disks = launch.disks.copied.map(pickDiskDescription);
    const described = {
      ...description,
      launch: { ...launch, settings, memory: dataPath },
      ...(disks.length > 0 ? { disks } : {}),
    };
    const blocks = ram.blocks ?? [];
    return withMemoryLayout(described, blocks, dataPath === 'direct' ? ram.sharedBytes : null);
  }
}
