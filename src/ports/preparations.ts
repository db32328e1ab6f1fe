/** The embedder's `prepare` handlers, as the code that lets a VM run on this host sees them. */
import type { Completion } from '../util/errors.ts';

export interface PreparationRequest {
  readonly vm: string;
  /** The source of a migration; otherwise null. */
  readonly from: string | null;
  /** Called every few seconds while the handlers run, so that other hosts keep waiting. */
  readonly onWait?: (() => void) | undefined;
}

export interface VmPrepareHandlers {
  /** False if there is nothing to wait for. The caller then skips the step. */
  isPreparationNeeded(): boolean;
  /**
   * Completes when every handler has accepted the VM, or one has refused it. Call the returned
   * function when the attempt to run the VM is over, whatever its result. If `done` is still due
   * then, it fails.
   */
  prepare(request: PreparationRequest, done: Completion<void>): () => void;
}
