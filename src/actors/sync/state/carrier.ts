/**
 * Sends Raft snapshots between hosts with the chunked transfer that dwcp also offers to
 * applications for their own data. Snapshots use a separate namespace, so applications never see
 * them.
 */
import { join } from 'node:path';
import type { OpenRaftLog, SnapshotCarrier } from '../../../protocols/raft/log-storage.ts';
import { FileStateStore } from '../../../transports/state/file-state-store.ts';
import { type Completion, succeeded } from '../../../util/errors.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { SharedStateFacade } from './facade.ts';

export class StateSnapshotCarrier implements SnapshotCarrier {
  readonly state: SharedStateFacade;
  #activeDeliveryCount = 0;

  constructor(dataDir: string) {
    this.state = new SharedStateFacade(new FileStateStore(join(dataDir, 'catch-up')), 'catch-up');
  }

  /**
   * Wraps the function that opens Raft logs, so that each opened log sends its snapshots through
   * this object.
   */
  serving(open: OpenRaftLog): OpenRaftLog {
    return (era, identity, initialState, done) =>
      open(era, identity, initialState, (opened) =>
        done(opened.ok ? succeeded({ ...opened.value, carrier: this }) : opened),
      );
  }

  deliver(to: string, name: string, data: Uint8Array, done: Completion<void>): void {
    completeFromPromise(async () => {
      this.#activeDeliveryCount += 1;
      try {
        await this.state.publish(name, data, { to: [to] });
      } finally {
        this.#activeDeliveryCount -= 1;
        if (this.#activeDeliveryCount === 0) await this.state.clear();
      }
    }, done);
  }

  takeDelivered(from: string, name: string, done: Completion<Uint8Array | null>): void {
    completeFromPromise(
      () => this.state.read({ origin: from, name }).finally(() => this.state.clear()),
      done,
    );
  }
}
