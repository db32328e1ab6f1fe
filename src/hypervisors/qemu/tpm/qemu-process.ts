/** Ties a swtpm's end to that of its QEMU. */
import type { Completion } from '../../../util/errors.ts';
import { RealQemuProcess } from '../process.ts';
import { RunDirectoryRecords } from '../run-directory.ts';
import { killSwtpmOfQemu } from './record.ts';

/** A QEMU that is killed together with its swtpm, if it has one. */
export class QemuWithSwtpm extends RealQemuProcess {
  override kill(done: Completion<void>): void {
    // A migration kills its frozen copy once the VM is elsewhere. A parked VM's state stays current:
    // a takeover uses it in place.
    const hasVmLeft =
      this.isFrozen() && new RunDirectoryRecords(this.runDirectory).parkedFrom() === null;
    const swtpmEnded = killSwtpmOfQemu(this.runDirectory, this.reference.pid, hasVmLeft, () =>
      super.kill((outcome) => void swtpmEnded.then(() => done(outcome))),
    );
  }
}
