/** Ties a swtpm's end to that of its QEMU. */
import type { Completion } from '../../../util/errors.ts';
import { RealQemuProcess } from '../process.ts';
import { killSwtpmOfQemu } from './record.ts';

/** A QEMU that is killed together with its swtpm, if it has one. */
export class QemuWithSwtpm extends RealQemuProcess {
  override kill(done: Completion<void>): void {
    // Only a migration freezes a QEMU, and it kills that copy once the VM is elsewhere.
    const swtpmEnded = killSwtpmOfQemu(this.runDirectory, this.reference.pid, this.isFrozen(), () =>
      super.kill((outcome) => void swtpmEnded.then(() => done(outcome))),
    );
  }
}
