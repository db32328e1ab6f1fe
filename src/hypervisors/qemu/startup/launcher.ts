/**
 * The real implementation of `QemuLauncher`: reserves resources for incoming VMs, and finds the
 * QEMUs that an earlier agent process left.
 */

import { rmdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Guest, GuestReference, IncomingOptions } from '../../../ports/hypervisor.ts';
import type { DestinationSlot, QemuLauncher, RunDirectory } from '../../../ports/qemu/launch.ts';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import { WarningCollector } from '../../../protocols/migration/warnings.ts';
import type { Completion } from '../../../util/errors.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { attempt } from '../../../util/steps.ts';
import { isAlive, kill } from '../../process/control.ts';
import { memoryShortageError } from '../../vmm/host/free-memory.ts';
import { ramParts } from '../../vmm/ram-arguments.ts';
import { makeRunDirectory, removeRunDirectory } from '../../vmm/run-directory.ts';
import { destinationParametersOf } from '../launch/destination-parameters.ts';
import { RealQemuGuest } from '../real/guest.ts';
import { QemuRunDirectories } from '../run-directory.ts';
import type { QemuHostSettings } from './destination.ts';
import { allowedPidAndMonitorFiles } from './host-needs.ts';
import { killRunProcesses, liveSocketOf } from './managed.ts';
import { RealDestinationSlot } from './slot.ts';

export class RealLauncher implements QemuLauncher {
  readonly #host: QemuHostSettings;

  constructor(host: QemuHostSettings) {
    this.#host = host;
  }

  attach(reference: GuestReference, done: Completion<Guest | null>): void {
    const { dataDir, qemu, directUnderKvm } = this.#host;
    completeFromPromise(async () => {
      const found = QemuRunDirectories.in(dataDir).recover(reference, isAlive(reference));
      if (found === null) return null;
      const { run, record } = found;
      run.upgrade(record);
      const runDirectory = run.directory;
      return new RealQemuGuest({
        reference,
        record,
        runDirectory,
        qmp: null,
        qemu,
        directUnderKvm,
      });
    }, done);
  }

  kill(reference: GuestReference, done: Completion<void>): void {
    kill(reference, done);
  }

  reserve(options: IncomingOptions<QemuLaunch>, done: Completion<DestinationSlot>): void {
    completeFromPromise(() => this.#reserve(options), done);
  }

  async #reserve(options: IncomingOptions<QemuLaunch>): Promise<DestinationSlot> {
    const { description, mayPostcopy = false, onProgress } = options;
    const former = options.former?.reference ?? null;
    const host = this.#host;
    const parameters = destinationParametersOf(description.launch);
    const warnings = new WarningCollector();
    const files = await allowedPidAndMonitorFiles(
      description.name,
      parameters,
      host.qemu.allow,
      warnings,
    );
    // A replacement QEMU reuses its predecessor's memory, so it needs no check for free memory.
    const refusal =
      former === null
        ? memoryShortageError(description.name, ramParts(parameters.args, null), host)
        : null;
    if (refusal !== null) throw refusal;
    const runDirectory = makeRunDirectory(host.dataDir);
    try {
      return new RealDestinationSlot({
        host,
        description,
        parameters,
        files,
        warnings,
        runDirectory,
        former,
        mayPostcopy,
        onProgress,
      });
    } catch (error) {
      attempt(() => rmdirSync(runDirectory)); // Nothing was written to it yet.
      throw error;
    }
  }

  protectFromOrphanKill({ socketPath }: GuestReference): void {
    attempt(() => QemuRunDirectories.in(this.#host.dataDir).find(socketPath)?.run.markManaged());
  }

  runDirectories(): readonly RunDirectory[] {
    const runs = QemuRunDirectories.in(this.#host.dataDir).runs();
    return runs.map((run) => ({
      ...run.describe(liveSocketOf(run.directory)),
      destroy: (done) =>
        completeFromPromise(async () => {
          const killed = await killRunProcesses(run.directory);
          await removeRunDirectory(run.directory);
          return killed > 0 ? join(run.directory, 'qmp') : null;
        }, done),
    }));
  }

  defer(work: () => void): void {
    queueMicrotask(work);
  }
}
