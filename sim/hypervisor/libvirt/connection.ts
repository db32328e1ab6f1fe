/** An agent's connection to the model of libvirtd: latency, and what each call waits for. */
import {
  type BeginMigrationResult,
  type DiskWrites,
  type DomainId,
  type DomainState,
  type LIST_FILTERS,
  type LibvirtConnection,
  type LifecycleEvent,
  type MigrationPhaseInput,
  type ProcessId,
  type Snapshot,
  XML_FLAGS,
} from '../../../src/ports/libvirt/daemon.ts';
import type { QmpArguments } from '../../../src/ports/vmm/process.ts';
import type { ExceededThreshold } from '../../../src/ports/write-watch.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import type { SimQemu } from '../qemu/qemu.ts';
import { type Client, isIncoming, notRunningError, refusal, type SimDomain } from './domain.ts';
import type { Keepers } from './keepers.ts';
import type { SimLibvirtd } from './libvirtd.ts';
import { Phases } from './phases.ts';

const DONE = succeeded(undefined);
const OFF: DomainState = { state: 'off', pausedBy: null };

type Work<T> = (domain: SimDomain, reply: Completion<T>) => void;

export class SimConnection implements LibvirtConnection {
  readonly #daemon: SimLibvirtd;
  readonly #keepers: Keepers;
  readonly #client: Client;
  readonly #phases: Phases;
  readonly #incarnation: number;
  readonly #pending = new Set<Completion<never>>();
  readonly #closeListeners: ((error: DwcpError) => void)[] = [];
  #isClosed = false;
  /** The world time at which libvirtd reads the last call. No call overtakes another. */
  #readAtUs = 0;

  constructor(daemon: SimLibvirtd, keepers: Keepers) {
    this.#daemon = daemon;
    this.#keepers = keepers;
    this.#incarnation = daemon.guests.host.incarnation;
    this.#client = { holders: new Set(['agent']), onLost: () => this.#toAgent(() => this.#lose()) };
    this.#phases = new Phases(daemon, this.#client);
    daemon.clients.add(this.#client);
  }

  version(done: Completion<number>): void {
    this.#call('version', done, (reply) => reply(succeeded(9_000_000)));
  }

  list(filter: keyof typeof LIST_FILTERS, done: Completion<readonly DomainId[]>): void {
    const matches = ({ state: { state }, definition }: SimDomain): boolean =>
      filter === 'transient' ? definition === null : filter === 'all' || filter === state;
    this.#call('list', done, (reply) =>
      reply(succeeded(this.#daemon.domains.filter(matches).map(({ id }) => id))),
    );
  }

  lookup(name: string, done: Completion<DomainId | null>): void {
    this.#callOnDomain<DomainId | null>(
      'lookup',
      { name },
      done,
      ({ id }, reply) => reply(succeeded(id)),
      null,
    );
  }

  state(id: DomainId, done: Completion<DomainState>): void {
    this.#callOnDomain('state', id, done, ({ state }, reply) => reply(succeeded(state)), OFF);
  }

  xml(id: DomainId, flags: number, done: Completion<string>): void {
    this.#callOnDomain('xml', id, done, ({ qemu, definition, liveXml }, reply) => {
      const isLive = qemu !== null && (flags & XML_FLAGS.inactive) === 0;
      reply(succeeded(isLive ? liveXml : (definition ?? liveXml)));
    });
  }

  isPersistent(id: DomainId, done: Completion<boolean>): void {
    this.#callOnDomain('isPersistent', id, done, ({ definition }, reply) =>
      reply(succeeded(definition !== null)),
    );
  }

  define(xml: string, done: Completion<DomainId>): void {
    this.#call('define', done, (reply) => reply(succeeded(this.#daemon.define(xml))));
  }

  undefine(id: DomainId, done: Completion<void>): void {
    this.#modify('undefine', id, done, (domain, reply) => {
      if (domain.definition === null) return reply(refusal('cannot undefine transient domain'));
      if (domain.qemu === null && domain.snapshots.length > 0)
        return reply(refusal('cannot delete inactive domain with snapshots'));
      domain.undefine();
      reply(DONE);
    });
  }

  start(id: DomainId, done: Completion<void>): void {
    this.#callOnDomain('start', id, done, (domain, reply) => this.#daemon.start(domain, reply));
  }

  suspend(id: DomainId, done: Completion<void>): void {
    this.#modify('suspend', id, done, (domain, reply) =>
      domain.ask(
        reply,
        (qemu) => qemu.run('stop'),
        () => reply(succeeded(undefined)),
      ),
    );
  }

  resume(id: DomainId, done: Completion<void>): void {
    this.#callOnDomain('resume', id, done, (domain, reply) => this.#daemon.resume(domain, reply));
  }

  shutdown(id: DomainId, done: Completion<void>): void {
    this.#modify('shutdown', id, done, (domain, reply) => {
      if (!domain.qemu?.runs) return reply(notRunningError());
      domain.ask(
        reply,
        (qemu) => qemu.run('system_powerdown'),
        () => reply(DONE),
      );
    });
  }

  restorePaused(path: string, done: Completion<void>): void {
    this.#call('restore', done, (reply) => this.#daemon.restorePaused(path, reply));
  }

  /** The model has no managed save, so this fails as it does on a full disk. */
  managedSave(id: DomainId, done: Completion<void>): void {
    this.#callOnDomain('managedSave', id, done, (_, reply) =>
      reply(refusal('no space left on device')),
    );
  }

  destroy(id: DomainId, done: Completion<void>): void {
    this.#callOnDomain('destroy', id, done, (domain, reply) =>
      domain.qemu === null ? reply(notRunningError()) : domain.terminate(() => reply(DONE)),
    );
  }

  autostart(id: DomainId, done: Completion<boolean>): void {
    this.#callOnDomain('autostart', id, done, ({ autostart }, reply) =>
      reply(succeeded(autostart)),
    );
  }

  setAutostart(id: DomainId, isOn: boolean, done: Completion<void>): void {
    this.#modify('setAutostart', id, done, (domain, reply) => {
      if (domain.definition === null) return reply(refusal('the domain is transient'));
      domain.autostart = isOn;
      reply(DONE);
    });
  }

  snapshots(id: DomainId, done: Completion<readonly Snapshot[]>): void {
    this.#callOnDomain('snapshots', id, done, ({ snapshots }, reply) =>
      reply(succeeded(snapshots)),
    );
  }

  defineSnapshot(id: DomainId, snapshot: Snapshot, done: Completion<void>): void {
    this.#modify('defineSnapshot', id, done, (domain, reply) => {
      domain.snapshots = [...domain.snapshots, snapshot];
      reply(DONE);
    });
  }

  isCheckpointIntact(id: DomainId, { name }: Snapshot, done: Completion<boolean>): void {
    this.#modify('validateCheckpoint', id, done, ({ qemu }, reply) =>
      reply(qemu ? succeeded(this.#daemon.isBitmapIntact(name)) : notRunningError()),
    );
  }

  deleteSnapshotMetadata(id: DomainId, { kind, name }: Snapshot, done: Completion<void>): void {
    this.#modify('forgetSnapshot', id, done, (domain, reply) => {
      domain.snapshots = domain.snapshots.filter(
        (each) => each.kind !== kind || each.name !== name,
      );
      reply(DONE);
    });
  }

  qmp(id: DomainId, command: string, args: QmpArguments, done: Completion<unknown>): void {
    this.#callOnDomain('qmp', id, done, (domain, reply) =>
      domain.enqueueCall(false, reply, () =>
        domain.ask(reply, (qemu) => qemu.run(command, args), reply),
      ),
    );
  }

  hasJob(id: DomainId, done: Completion<boolean>): void {
    this.#callOnDomain<boolean>(
      'hasJob',
      id,
      done,
      (domain, reply) => {
        const answer = (): void => reply(succeeded(domain.job !== null));
        if (isIncoming(domain.job)) answer();
        else domain.enqueueCall(false, reply, answer);
      },
      false,
    );
  }

  /** The model has no jobs but migrations. */
  foreignJob(id: DomainId, done: Completion<null>): void {
    this.#callOnDomain<null>('foreignJob', id, done, (_, reply) => reply(succeeded(null)));
  }

  abortJob(id: DomainId, done: Completion<void>): void {
    this.#callOnDomain('abortJob', id, done, (domain, reply) =>
      this.#phases.abortJob(domain, reply),
    );
  }

  beginMigration(id: DomainId, flags: number, done: Completion<BeginMigrationResult>): void {
    this.#callOnDomain('begin', id, done, (domain, reply) =>
      this.#phases.begin(domain, flags, reply),
    );
  }

  prepareMigration(phase: MigrationPhaseInput, done: Completion<Uint8Array>): void {
    this.#call('prepare', done, (reply) => this.#phases.prepare(phase, reply));
  }

  performMigration(id: DomainId, phase: MigrationPhaseInput, done: Completion<void>): void {
    this.#callOnDomain('perform', id, done, (domain, reply) =>
      this.#phases.perform(domain, phase, reply),
    );
  }

  finishMigration(name: string, flags: number, isCancelled: boolean, done: Completion<void>): void {
    this.#callOnDomain('finish', { name }, done, (domain, reply) =>
      this.#phases.finish(domain, flags, isCancelled, reply),
    );
  }

  confirmMigration(
    id: DomainId,
    flags: number,
    isCancelled: boolean,
    done: Completion<void>,
  ): void {
    this.#callOnDomain('confirm', id, done, (domain, reply) =>
      this.#phases.confirm(domain, flags, isCancelled, reply),
    );
  }

  watchLifecycle(
    id: DomainId,
    listener: (event: LifecycleEvent) => void,
    done: Completion<void>,
  ): void {
    this.#call('watch', done, (reply) => {
      this.#client.onEvent = (event) => {
        if (event.domain.uuid === id.uuid && !this.#isClosed) this.#toAgent(() => listener(event));
      };
      reply(DONE);
    });
  }

  diskWrites(id: DomainId, done: Completion<readonly DiskWrites[]>): void {
    const read = (qemu: SimQemu): readonly DiskWrites[] => {
      qemu.catchUp();
      return [...qemu.block.drives].map(([target, { image, highestEndBytes, thresholdBytes }]) => {
        const writes = { wasWritten: highestEndBytes > 0, highestEndBytes, thresholdBytes };
        return { target, file: image.path, isDevice: image.kind !== 'file', ...writes };
      });
    };
    this.#callOnDomain('diskWrites', id, done, (domain, reply) =>
      domain.enqueueCall(false, reply, () =>
        domain.ask(reply, read, (disks) => reply(succeeded(disks))),
      ),
    );
  }

  setThreshold(id: DomainId, target: string, thresholdBytes: number, done: Completion<void>): void {
    const args = { 'node-name': target, 'write-threshold': thresholdBytes };
    this.#callOnDomain('setThreshold', id, done, (domain, reply) =>
      domain.enqueueCall(true, reply, () =>
        domain.ask(
          reply,
          (qemu) => qemu.run('block-set-write-threshold', args),
          () => reply(DONE),
        ),
      ),
    );
  }

  watchThresholds(
    id: DomainId,
    listener: (event: ExceededThreshold) => void,
    done: Completion<void>,
  ): void {
    this.#call('watch', done, (reply) => {
      this.#client.onThreshold = ({ uuid }, event) => {
        if (uuid === id.uuid && !this.#isClosed) this.#toAgent(() => listener(event));
      };
      reply(DONE);
    });
  }

  startJobKeeper(label: string, done: Completion<ProcessId>): void {
    const kept = this.#isClosed
      ? failed<never>(connectionEndedError())
      : succeeded(this.#keepers.start(this.#client, label));
    this.#toAgent(() => done(kept));
  }

  onClose(listener: (error: DwcpError) => void): void {
    this.#closeListeners.push(listener);
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#daemon.release(this.#client, 'agent');
    for (const done of this.#pending) this.#toAgent(() => done(failed(connectionEndedError())));
    this.#pending.clear();
  }

  #lose(): void {
    if (this.#isClosed) return;
    this.close();
    for (const listener of this.#closeListeners) listener(connectionEndedError());
  }

  #call<T>(name: string, done: Completion<T>, work: (reply: Completion<T>) => void): void {
    if (this.#isClosed) return this.#toAgent(() => done(failed(connectionEndedError())));
    const daemon = this.#daemon;
    const call: Completion<T> = (outcome) => done(outcome);
    const reply: Completion<T> = (outcome) =>
      this.#toAgent(() => {
        if (!this.#pending.delete(call)) return;
        daemon.onCall(`${name} answered`);
        call(outcome);
      });
    this.#pending.add(call);
    daemon.onCall(name);
    if (!daemon.clients.has(this.#client)) return;
    const { nowUs } = daemon.guests.host.world;
    this.#readAtUs = Math.max(this.#readAtUs, nowUs + daemon.drawUs());
    daemon.after(this.#readAtUs - nowUs, () => daemon.serve(() => work(reply)));
  }

  /** Without `ifMissing`, a call about an unknown domain fails. */
  #callOnDomain<T>(
    call: string,
    { name }: Pick<DomainId, 'name'>,
    done: Completion<T>,
    work: Work<T>,
    ifMissing?: T,
  ): void {
    const attempt = (reply: Completion<T>): void => {
      const domain = this.#daemon.domain(name);
      if (domain === null)
        return reply(ifMissing === undefined ? refusal('Domain not found') : succeeded(ifMissing));
      if (!domain.isLocked) return work(domain, reply);
      domain.when(
        () => !domain.isLocked,
        () => attempt(reply),
      );
    };
    this.#call(call, done, attempt);
  }

  #modify<T>(call: string, id: DomainId, done: Completion<T>, work: Work<T>): void {
    this.#callOnDomain(call, id, done, (domain, reply) =>
      domain.enqueueCall(true, reply, () => work(domain, reply)),
    );
  }

  #toAgent(run: () => void): void {
    const { host } = this.#daemon.guests;
    if (host.incarnation === this.#incarnation) host.after(this.#daemon.drawUs(), 'libvirt', run);
  }
}

export function connectionEndedError(): DwcpError {
  return new DwcpError('ERR_DWCP_CLOSED', 'the connection to libvirtd ended');
}
