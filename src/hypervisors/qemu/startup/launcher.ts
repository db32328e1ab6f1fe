/**
 * The real implementation of `QemuLauncher`: reserves resources for incoming VMs, and finds the
 * QEMUs that an earlier agent process left.
 */

import { join } from 'node:path';
import type { Guest, GuestReference, IncomingOptions } from '../../../ports/hypervisor.ts';
import type { DestinationSlot, QemuLauncher, RunDirectory } from '../../../ports/qemu/launch.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { complete } from '../../../util/promised.ts';
import { attempt } from '../../../util/steps.ts';
import { lacksMemory } from '../../free-memory.ts';
import { isAlive } from '../../process-fence.ts';
import { ramParts } from '../../vmm/ram-arguments.ts';
import { makeRunDirectory, removeRunDirectory, runDirectories } from '../../vmm/run-directory.ts';
import { readDestinationTerms } from '../launch/destination-terms.ts';
import { markUnrestored } from '../real/files.ts';
import { RealQemuGuest } from '../real/guest.ts';
import {
  examineRecord,
  findRecord,
  isProtected,
  protectRunDirectory,
  readRecord,
  undoRelease,
  writeRecord,
} from '../run-directory.ts';
import type { QemuHost } from './destination.ts';
import { isInUse, killAll } from './managed.ts';
import { RealSlot } from './slot.ts';

export class RealLauncher implements QemuLauncher {
  readonly #host: QemuHost;

  constructor(host: QemuHost) {
    this.#host = host;
  }

  attach(reference: GuestReference, done: Completion<Guest | null>): void {
    const { dataDir, qemu, directUnderKvm } = this.#host;
    complete(async () => {
      if (!isAlive(reference)) return null;
      const { socketPath } = reference;
      const found = findRecord(dataDir, socketPath) ?? undoRelease(dataDir, socketPath);
      if (found === null) throw unrecorded(reference, dataDir);
      if (found.record.restoresSettings !== true) {
        // An older release managed this QEMU, so mark its migration settings as needing a reset.
        // Errors are ignored, because a full disk must not keep a VM from being managed. The next
        // agent start tries again.
        attempt(() => {
          markUnrestored(found.runDirectory);
          writeRecord(found.runDirectory, { ...found.record, restoresSettings: true });
        });
      }
      return new RealQemuGuest({ reference, ...found, qmp: null, qemu, directUnderKvm });
    }, done);
  }

  reserve(options: IncomingOptions): DestinationSlot {
    const { description, mayPostcopy = false } = options;
    const former = options.former?.reference ?? null;
    const host = this.#host;
    const terms = readDestinationTerms(description.launch);
    // A replacement QEMU reuses its predecessor's memory, so it needs no check for free memory.
    const refusal =
      former === null ? lacksMemory(description.name, ramParts(terms.args, null)) : null;
    if (refusal !== null) throw refusal;
    const runDirectory = makeRunDirectory(host.dataDir);
    try {
      return new RealSlot({ host, description, terms, runDirectory, former, mayPostcopy });
    } catch (error) {
      removeRunDirectory(runDirectory);
      throw error;
    }
  }

  protect({ socketPath }: GuestReference): void {
    const found = findRecord(this.#host.dataDir, socketPath);
    if (found !== null) attempt(() => protectRunDirectory(found.runDirectory));
  }

  runDirectories(): readonly RunDirectory[] {
    return runDirectories(this.#host.dataDir).map((path) => ({
      socketPath: readRecord(path)?.qmpPath ?? null,
      isProtected: mayBelongToVm(path),
      destroy: (done) =>
        complete(async () => {
          const killed = await killAll(path);
          removeRunDirectory(path);
          return killed > 0 ? join(path, 'qmp') : null;
        }, done),
    }));
  }

  defer(work: () => void): void {
    queueMicrotask(work);
  }
}

function mayBelongToVm(runDirectory: string): boolean {
  const read = examineRecord(runDirectory);
  if (read.type !== 'unreadable') return isProtected(runDirectory) && isInUse(runDirectory);
  // A failed read may succeed next time. Damaged content is usual after a power loss.
  return read.error.errno !== null || isInUse(runDirectory);
}

function unrecorded({ name, pid }: GuestReference, dataDir: string): DwcpError {
  const what = `QEMU of "${name}" (pid ${pid}) is alive, but its guest.json below ${dataDir} is missing or unreadable`;
  return new DwcpError('ERR_DWCP_STORAGE', what, {
    hint: 'The VM keeps running, but dwcp cannot control it. Shut it down from inside, and then start it again.',
  });
}
