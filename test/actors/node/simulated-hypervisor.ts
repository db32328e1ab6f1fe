/**
 * A Hypervisor without guest memory: its guests only run, pause and migrate. They survive an
 * agent's restart.
 */

import { Parking } from '../../../src/hypervisors/process/parking.ts';
import type {
  Guest,
  GuestDescription,
  GuestReference,
  GuestState,
  Hypervisor,
  IncomingGuest,
  IncomingOptions,
  OutgoingMigration,
  RoundReport,
} from '../../../src/ports/hypervisor.ts';
import { PAGE_DIGEST_BYTES } from '../../../src/ports/memory.ts';
import { EMPTY_LAUNCH } from '../../../src/ports/vmm/launch-data.ts';
import { perPageDigestRun } from '../../../src/protocols/migration/digest-runs.ts';
import type { FreezeKind } from '../../../src/protocols/vms/parking.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';

/** One copy of a guest on one host. It stands in for the guest's process. */
export interface SimulatedCopy {
  readonly reference: GuestReference;
  readonly description: GuestDescription;
  state: GuestState | 'killed';
  /** Only a poll of the VM asks for its workload. */
  wasPolled?: true;
  exitListener?: Parameters<Guest['onExit']>[0];
}

export interface SimulatedHypervisorOptions {
  /** Runs its argument later, never inside the call. */
  readonly defer: (run: () => void) => void;
  /** Pages whose digest at this host differs from what was sent. */
  readonly damagedPages?: ReadonlySet<number>;
}

export class SimulatedHypervisor implements Hypervisor {
  readonly kind = 'memory';
  /** Keyed by socket path. After a restart, the host's new hypervisor takes over this map. */
  readonly copies: Map<string, SimulatedCopy>;
  readonly #options: SimulatedHypervisorOptions;

  constructor(options: SimulatedHypervisorOptions, copies: Map<string, SimulatedCopy> = new Map()) {
    this.#options = options;
    this.copies = copies;
  }

  launch(name: string, memoryBytes: number): Guest {
    const description = {
      kind: 'memory',
      name,
      memoryBytes,
      pageBytes: 4096,
      machine: {},
      launch: EMPTY_LAUNCH,
    } as const;
    return this.#guest(this.#make(description, `/run/${name}`, 'running'));
  }

  adopt(reference: GuestReference, done: Completion<Guest | null>): void {
    const copy = this.copies.get(reference.socketPath);
    if (copy !== undefined && copy.state !== 'killed') return this.#answer(done, this.#guest(copy));
    this.#answer(done, null);
  }

  kill(reference: GuestReference, done: Completion<void>): void {
    const copy = this.copies.get(reference.socketPath);
    if (copy !== undefined) copy.state = 'killed';
    this.#answer(done, undefined);
  }

  prepareIncoming(options: IncomingOptions, done: Completion<IncomingGuest>): void {
    const { description, migrationId } = options;
    const copy = this.#make(description, `/run/${description.name}-${migrationId}`, 'paused');
    this.#answer(done, {
      endpoint: {},
      reference: copy.reference,
      loaded: (loaded) => this.#answer(loaded, undefined),
      digests: (firstPage, pageCount, answered) =>
        this.#answer(answered, [perPageDigestRun(this.#digests(firstPage, pageCount))]),
      resume: (resumed) => {
        copy.state = 'running';
        this.#answer(resumed, this.#guest(copy));
      },
      detach: () => {},
      discard: (discarded) => {
        copy.state = 'killed';
        this.#answer(discarded, undefined);
      },
    });
  }

  checkIncoming(_description: GuestDescription, done: Completion<null>): void {
    this.#answer(done, null);
  }

  markManaged(): void {}

  exitCauseOf(): 'unknown' {
    return 'unknown';
  }

  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void {
    const orphans = [...this.copies.values()].filter(
      (copy) => copy.state === 'paused' && !keep.has(copy.reference.socketPath),
    );
    for (const orphan of orphans) orphan.state = 'killed';
    this.#answer(
      done,
      orphans.map((orphan) => orphan.reference.name),
    );
  }

  #make(description: GuestDescription, socketPath: string, state: GuestState): SimulatedCopy {
    const { kind, name } = description;
    const reference = { kind, name, pid: this.copies.size + 1, startTicks: 1, socketPath };
    const copy: SimulatedCopy = { reference, description, state };
    this.copies.set(socketPath, copy);
    return copy;
  }

  #guest(copy: SimulatedCopy): Guest {
    const become = (state: SimulatedCopy['state'], done: Completion<void>): void => {
      copy.state = state;
      this.#answer(done, undefined);
    };
    const skip = (done: Completion<void>): void => this.#answer(done, undefined);
    const steps = {
      wasParked: false,
      release: skip,
      confirm: skip,
      reacquire: skip,
      forget: () => {},
      freezeKind: (): FreezeKind => (copy.state === 'fenced' ? 'drained' : 'none'),
      pause: (done: Completion<void>) => become('paused', done),
      freeze: (done: Completion<void>) => become('fenced', done),
      resume: (done: Completion<void>) => become('running', done),
    };
    const parking = new Parking(copy.reference.name, steps, this.#options.defer);
    return {
      reference: copy.reference,
      description: copy.description,
      parking,
      onExit: (listener) => {
        copy.exitListener = listener;
      },
      state: (done) => this.#answer(done, copy.state === 'killed' ? 'paused' : copy.state),
      workload: (done) => {
        copy.wasPolled = true;
        this.#answer(done, null);
      },
      preflight: (_options, done) => this.#answer(done, undefined),
      pause: (done) => become('paused', done),
      unfreeze: (done) => parking.resume(steps.resume, done),
      openOutgoing: (_options, done) => this.#answer(done, this.#outgoing(copy, become)),
      kill: (done) => become('killed', done),
      detach: () => {},
    };
  }

  #outgoing(
    copy: SimulatedCopy,
    become: (state: SimulatedCopy['state'], done: Completion<void>) => void,
  ): OutgoingMigration {
    const pages = copy.description.memoryBytes / 4096;
    const report: RoundReport = {
      sentPages: pages,
      remainingBytes: 0,
      elapsedUs: 1000,
      stopped: false,
    };
    return {
      round: (done) => this.#answer(done, report),
      progress: () => ({
        zeroPages: 0,
        duplicatePages: 0,
        deltaPages: 0,
        compressedPages: 0,
        rawPages: pages,
        rawBytes: copy.description.memoryBytes,
        wireBytes: copy.description.memoryBytes,
        ackedBytes: copy.description.memoryBytes,
        remainingBytes: 0,
        dirtyBytesPerSec: 0,
      }),
      throttle: (_percent, done) => this.#answer(done, undefined),
      stopAndCopy: (done) => {
        copy.state = 'paused';
        this.#answer(done, { ...report, sentPages: 0, stopped: true });
      },
      freezeForSwitchover: (done) => become('fenced', done),
      digests: (_firstPage, pageCount, done) =>
        this.#answer(done, [{ pageCount, bytes: new Uint8Array(PAGE_DIGEST_BYTES) }]),
      abort: (done) => become('running', done),
      destroySource: (done) => become('killed', done),
      detach: () => {},
    };
  }

  #digests(firstPage: number, pageCount: number): Uint8Array {
    const digests = new Uint8Array(pageCount * PAGE_DIGEST_BYTES);
    for (const page of this.#options.damagedPages ?? []) {
      if (page >= firstPage && page < firstPage + pageCount) {
        digests[(page - firstPage) * PAGE_DIGEST_BYTES] = 1;
      }
    }
    return digests;
  }

  #answer<T>(done: Completion<T>, value: T): void {
    this.#options.defer(() => done(succeeded(value)));
  }
}
