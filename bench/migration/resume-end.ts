/** The child process of `bench resume`: runs agents on the lab's two hosts and injects the faults. */
import { setTimeout as delay } from 'node:timers/promises';
import type { MigrationReceipt } from '../../src/api.ts';
import { type DemoCluster, startDemoCluster } from '../../src/lab/cluster.ts';
import { assert } from '../../src/util/assert.ts';
import { clientOf, linked, onTwoHosts, removeVm } from '../cluster.ts';
import { until } from '../until.ts';

export type InjectedFault = 'cut' | 'destination' | 'source';

/** This process's argument, as JSON. */
export interface ResumeEndPlan {
  readonly addresses: { readonly a: string; readonly b: string };
  readonly enterB: readonly string[];
  readonly windowBytes: number;
  readonly memoryBytes: number;
  readonly dirtyBytesPerSec: number;
}

export type ResumeRequest =
  | { readonly type: 'move'; readonly accident: InjectedFault; readonly share: number }
  | { readonly type: 'done' };

export interface ResumedMigration {
  /** An estimate of the guest's writes during the move: the requested rate times the duration. */
  readonly writtenBytes: number;
  readonly heldPages: number;
}

export type ResumeAnswer =
  | { readonly type: 'ready' }
  | { readonly type: 'cut'; readonly isCut: boolean }
  | { readonly type: 'moved'; readonly migration: ResumedMigration }
  | { readonly type: 'failed'; readonly message: string };

/** The link is cut for longer than its timeout for an unreachable peer. */
const CUT_MS = 7_000;
const POLL_MS = 50;

class ResumeEnd {
  readonly #plan: ResumeEndPlan;
  readonly #cluster: DemoCluster;
  #migrationCount = 0;
  #onDone: () => void = () => {};

  constructor(plan: ResumeEndPlan, cluster: DemoCluster) {
    this.#plan = plan;
    this.#cluster = cluster;
  }

  receive(request: ResumeRequest): void {
    if (request.type === 'done') return this.#onDone();
    this.#migrate(request.accident, request.share).then(
      (migration) => tell({ type: 'moved', migration }),
      (error: unknown) => tell({ type: 'failed', message: String(error) }),
    );
  }

  async #migrate(accident: InjectedFault, share: number): Promise<ResumedMigration> {
    const { memoryBytes, dirtyBytesPerSec } = this.#plan;
    this.#migrationCount += 1;
    const name = `vm${this.#migrationCount}`;
    await linked(this.#cluster);
    const guest = { memoryBytes, dirtyBytesPerSec, zeroShare: 0 };
    await clientOf(this.#cluster, 'a').startGuest('memory', name, guest);
    const startedMs = performance.now();
    let strike: Promise<void> | null = null;
    const strikeAt = share * memoryBytes;
    const ended = clientOf(this.#cluster, 'a')
      .migrate(name, { to: 'b' }, ({ ackedBytes }) => {
        if (ackedBytes >= strikeAt) strike ??= this.#injectFault(accident);
      })
      // The call is expected to fail when the source's agent is killed.
      .catch((error: unknown) => (accident === 'source' ? null : Promise.reject(error)));
    const receipt = (await ended) ?? (await this.#receiptOf(name));
    assert(strike !== null, 'it was struck on the way');
    await strike;
    assert(receipt.verified === true, 'the memory that landed is the memory that was frozen');
    assert(receipt.cuts + receipt.restarts > 0, 'it was interrupted and went on');
    const seconds = (performance.now() - startedMs) / 1000;
    await removeVm(this.#cluster, name);
    const { heldPages } = receipt;
    return { writtenBytes: dirtyBytesPerSec * seconds, heldPages };
  }

  async #injectFault(accident: InjectedFault): Promise<void> {
    if (accident === 'cut') {
      await this.#cut(true);
      await delay(CUT_MS);
      return await this.#cut(false);
    }
    const node = accident === 'source' ? 'a' : 'b';
    await this.#cluster.crash(node);
    await this.#cluster.restart(node);
  }

  #cut(isCut: boolean): Promise<void> {
    return new Promise((resolve) => {
      this.#onDone = resolve;
      tell({ type: 'cut', isCut });
    });
  }

  #receiptOf(guest: string): Promise<MigrationReceipt> {
    const receipt = async (): Promise<MigrationReceipt | null | undefined> => {
      const all = await clientOf(this.#cluster, 'a')
        .migrations()
        .catch(() => []);
      return all.find((each) => each.guest === guest)?.receipt;
    };
    return until(receipt, `the receipt of "${guest}"`, { everyMs: POLL_MS });
  }
}

function tell(answer: ResumeAnswer): void {
  if (process.connected) process.send?.(answer);
}

const endPlan = JSON.parse(process.argv[2] ?? '') as ResumeEndPlan;
const { addresses, enterB, windowBytes } = endPlan;
const cluster = await startDemoCluster({
  ...onTwoHosts(addresses, enterB),
  // No compression, so that link bytes equal page bytes. Small chunks, so that the fault hits close
  // to the chosen percentage.
  settings: { link: { mode: 'datacenter', streams: 4, chunkBytes: '256KiB', windowBytes } },
});
const end = new ResumeEnd(endPlan, cluster);
process.on('message', (request) => end.receive(request as ResumeRequest));
process.once('disconnect', () => void cluster.stop());
tell({ type: 'ready' });
