/**
 * Describes a QEMU VM for a migration. It also remembers whether the VM's RAM can be copied
 * directly (shared RAM) or must go through QEMU's migration stream.
 */

import type {
  GuestDescription,
  MemoryPath,
  MigrationRequestOptions,
} from '../../../ports/hypervisor.ts';
import type { RamProbe } from '../../../ports/qemu/guest.ts';
import type { MigrationSettings } from '../../../ports/vmm/process.ts';
import type { DescribedLaunch } from '../../../ports/vmm/source-disks.ts';
import { cannotHoldError } from '../../../protocols/migration/unholdable.ts';
import { launchMemory } from '../../../protocols/qemu/launch-memory.ts';
import { chooseDataPath } from '../../../protocols/vmm/source/data-path.ts';
import { nestingObstacle } from '../../../protocols/vmm/source/nesting.ts';
import type { Completion } from '../../../util/errors.ts';
import { begin, call, type Steps } from '../../../util/steps.ts';
import { dialogueSteps } from '../../vmm/run-dialogue.ts';
import type { FoundDataPath } from '../source/open.ts';
import type { QemuGuestDependencies } from './dependencies.ts';
import type { SettingsRestorer } from './settings-restorer.ts';

const NO_OBSTACLE: FoundDataPath = { obstacle: null, isFlagOn: () => true };

export class GuestDescriber {
  readonly #dependencies: QemuGuestDependencies;
  readonly #settings: SettingsRestorer;
  #foundDataPath: FoundDataPath | null = null;
  /**
   * The callers waiting for the first probe of the VM's RAM. Concurrent callers share one probe, so
   * that a late result cannot overwrite a newer one.
   */
  readonly #awaitingProbe: Completion<RamProbe>[] = [];

  constructor(dependencies: QemuGuestDependencies, settings: SettingsRestorer) {
    this.#dependencies = dependencies;
    this.#settings = settings;
  }

  get found(): FoundDataPath {
    return this.#foundDataPath ?? NO_OBSTACLE;
  }

  /**
   * How the VM's RAM would be sent by a migration with default options. Null until the RAM has been
   * probed.
   */
  get memory(): MemoryPath | null {
    if (this.#foundDataPath === null) return null;
    return chooseDataPath({ ...this.#foundDataPath, mayPostcopy: false, prepared: null }).memory;
  }

  *probeOnce(): Steps<void> {
    if (this.#foundDataPath !== null) return;
    const { obstacle } = yield* call<RamProbe>((done) => {
      if (this.#awaitingProbe.push(done) > 1) return;
      this.#dependencies.inspector.probeRam((outcome) => {
        for (const waiting of this.#awaitingProbe.splice(0)) waiting(outcome);
      });
    });
    if (this.#foundDataPath !== null) return;
    this.#foundDataPath = { ...NO_OBSTACLE, obstacle };
    this.#dependencies.inspector.readAhead?.();
  }

  *describe(options: MigrationRequestOptions): Steps<GuestDescription> {
    const { inspector, description, process } = this.#dependencies;
    const { mayPostcopy = false, mayGoDirect: mayUseDirectPath } = options;
    // Each of these waits for QEMU, /proc and files in turn, so they overlap well.
    const probe = begin<RamProbe>((done) => inspector.probeRam(done));
    const original = begin<MigrationSettings>((done) => this.#settings.original(done));
    const { launch, disks } = yield* call<DescribedLaunch>((done) =>
      inspector.describeLaunch(options, done),
    );
    const settings = yield* original;
    const ram = yield* probe;
    const obstacle = ram.obstacle ?? (yield* dialogueSteps(process, nestingObstacle()));
    // `mayGoDirect` reads the feature flag that lets dwcp copy the RAM itself, bypassing QEMU's
    // stream. Read the flag at most once and keep the value, so that the migration uses the same
    // method that is announced to the destination here.
    let flag: boolean | undefined;
    const isFlagOn = (): boolean => (flag ??= mayUseDirectPath?.() ?? true);
    const found = { obstacle, isFlagOn };
    const { dataPath, reason } = chooseDataPath({ ...found, mayPostcopy, prepared: null }).memory;
    this.#foundDataPath = { ...found, isFlagOn: () => flag ?? true };
    if (options.hold && reason !== null) throw cannotHoldError(description.name, reason);
    return {
      ...description,
      // When dwcp copies the RAM itself (`direct`), it copies all shared RAM, so the size must
      // include memory modules (DIMMs).
      ...(dataPath === 'direct' ? { memoryBytes: ram.sharedBytes } : {}),
      launch: { ...launch, settings, ...launchMemory(dataPath) },
      ...(disks.length > 0 ? { disks } : {}),
    };
  }
}
