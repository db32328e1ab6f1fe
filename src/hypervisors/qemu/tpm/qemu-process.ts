/** Ties a swtpm's end to that of its QEMU. */
import type { HandoverStorageControl } from '../../../ports/storage-handover.ts';
import type { Completion } from '../../../util/errors.ts';
import { processStorage } from '../../vmm/handover/process-storage.ts';
import { RealQemuProcess } from '../process.ts';
import { findSwtpmOfQemu, killSwtpmOfQemu } from './record.ts';

/** A QEMU that is parked and killed together with its swtpm, if it has one. */
export class QemuWithSwtpm extends RealQemuProcess {
  override readonly storage: HandoverStorageControl = processStorage(this.reference, () =>
    findSwtpmOfQemu(this.runDirectory, this.reference.pid),
  );

  override kill(done: Completion<void>): void {
    // A migration kills its frozen copy once the VM is elsewhere. A parked VM's state stays current:
    // a takeover uses it in place.
    const hasVmLeft = this.isFrozen() && this.storage.parkingRecord.read() === null;
    const swtpmEnded = killSwtpmOfQemu(this.runDirectory, this.reference.pid, hasVmLeft, () =>
      super.kill((outcome) => void swtpmEnded.then(() => done(outcome))),
    );
  }
}
