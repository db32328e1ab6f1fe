/** The five phases of a migration in the model of libvirtd. */
import {
  type BeginMigrationResult,
  MIGRATE_FLAGS,
  type MigrationPhaseInput,
} from '../../../src/ports/libvirt/daemon.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';
import type { SimQemu } from '../qemu/qemu.ts';
import { isOver } from '../qemu/states.ts';
import { type Client, type Job, notRunningError, refusal, type SimDomain } from './domain.ts';
import { abandonJob, setCapabilities, undo } from './jobs.ts';
import type { SimLibvirtd } from './libvirtd.ts';

const COOKIE = new TextEncoder().encode('<qemu-migration/>\0');
const DONE = succeeded(undefined);

/** The phases as one connection calls them. */
export class Phases {
  readonly #daemon: SimLibvirtd;
  readonly #client: Client;

  constructor(daemon: SimLibvirtd, client: Client) {
    this.#daemon = daemon;
    this.#client = client;
  }

  begin(domain: SimDomain, flags: number, done: Completion<BeginMigrationResult>): void {
    domain.enqueueCall(true, done, () => {
      if (domain.qemu === null) return done(notRunningError());
      if (domain.snapshots.some(({ kind }) => kind === 'snapshot'))
        return done(refusal('cannot migrate domain with snapshots'));
      if (flags & MIGRATE_FLAGS.changeProtection) this.#take(domain, 'begun');
      done(succeeded({ xml: domain.liveXml, cookie: COOKIE }));
    });
  }

  prepare({ parameters }: MigrationPhaseInput, done: Completion<Uint8Array>): void {
    const xml = parameters['destination_xml'] ?? '';
    const domain = this.#daemon.entryFor(xml);
    this.#daemon.launch(domain, xml, true, done, (qemu) => {
      setCapabilities(qemu, true);
      qemu.run('migrate-incoming', { uri: qemuUri(parameters) });
      this.#take(domain, 'prepared');
      done(succeeded(COOKIE));
    });
  }

  perform(domain: SimDomain, { parameters }: MigrationPhaseInput, done: Completion<void>): void {
    const { job } = domain;
    if (job?.phase !== 'begun') return done(notMigrating(domain));
    job.phase = 'performing';
    domain.wasRunning = domain.qemu?.runs === true;
    const fail = (why: string): void => undo(domain, () => done(refusal(why)));
    const migrate = (qemu: SimQemu) => {
      if (job.isAborted) return refusal('operation aborted: canceled by client');
      setCapabilities(qemu, true, qemu.simHost.random('libvirt').below(4) > 0);
      return qemu.run('migrate', { uri: qemuUri(parameters) });
    };
    domain.ask(done, migrate, (started) => {
      if (!started.ok) return fail(started.error.message);
      this.#follow(domain, done, fail);
    });
  }

  abortJob(domain: SimDomain, done: Completion<void>): void {
    const { job, qemu } = domain;
    if (qemu === null) return done(notRunningError());
    if (job === null) return done(refusal('no job is active on the domain'));
    if (job.phase === 'prepared') return done(refusal('cannot abort incoming migration'));
    job.isAborted = true;
    domain.ask(
      done,
      () => qemu.run('migrate_cancel'),
      () => done(DONE),
    );
  }

  finish(domain: SimDomain, flags: number, isCancelled: boolean, done: Completion<void>): void {
    const { job, qemu } = domain;
    if (job?.phase !== 'prepared' || qemu === null)
      return done(refusal(`domain '${domain.id.name}' is not processing incoming migration`));
    job.phase = 'finishing';
    const fail = (why: string): void => domain.terminate(() => done(refusal(why)));
    if (isCancelled) return fail('migration successfully aborted');
    const run = () => {
      setCapabilities(qemu, false);
      return flags & MIGRATE_FLAGS.paused ? DONE : qemu.run('cont');
    };
    const isLoaded = (): boolean => domain.qemu !== qemu || qemu.receiving?.status === 'completed';
    this.#wakeOnStatus(domain);
    domain.when(isLoaded, () =>
      domain.ask(done, run, (ran) => {
        if (!ran.ok) return fail(ran.error.message);
        // libvirtd can die between the `cont` and its answer.
        this.#daemon.after(this.#daemon.drawUs(), () => {
          if (domain.job === job) domain.endJob();
          done(domain.qemu === qemu ? DONE : notRunningError());
        });
      }),
    );
  }

  confirm(domain: SimDomain, flags: number, isCancelled: boolean, done: Completion<void>): void {
    const phase = domain.job?.phase;
    if (phase !== 'begun' && phase !== 'performed') return done(notMigrating(domain));
    if (isCancelled) return undo(domain, () => done(DONE));
    this.#daemon.migratedDomains.add(domain.id.name);
    domain.terminate(() => {
      if (flags & MIGRATE_FLAGS.undefineSource) domain.definition = null;
      done(DONE);
    });
  }

  /** libvirt lets QEMU switch over as soon as it wants to. */
  #follow(domain: SimDomain, done: Completion<void>, fail: (why: string) => void): void {
    const { qemu, job } = domain;
    const sending = qemu?.sending;
    if (!qemu || !sending || !job) return done(notRunningError());
    const reaches = (isThere: () => boolean, then: () => void): void =>
      domain.when(
        () => domain.qemu !== qemu || isOver(sending.status) || isThere(),
        () => (domain.qemu === qemu ? then() : done(notRunningError())),
      );
    const end = (): void => {
      if (sending.status !== 'completed') return fail(`migration job: ${sending.status}`);
      job.phase = 'performed';
      done(DONE);
      if (job.client.holders.size === 0) abandonJob(this.#daemon, domain);
    };
    const switchOver = (): void =>
      domain.ask(
        done,
        () => qemu.run('migrate-continue', { state: 'pre-switchover' }),
        () => reaches(() => false, end),
      );
    this.#wakeOnStatus(domain);
    reaches(() => sending.status === 'pre-switchover', switchOver);
  }

  #wakeOnStatus(domain: SimDomain): void {
    if (domain.qemu === null) return;
    domain.qemu.onManagedStatus = () =>
      this.#daemon.after(this.#daemon.drawUs(), () => domain.changed());
  }

  #take(domain: SimDomain, phase: Job['phase']): void {
    domain.job = { phase, client: this.#client, isAborted: false };
    if (this.#client.holders.size === 0) abandonJob(this.#daemon, domain);
  }
}

function qemuUri(parameters: MigrationPhaseInput['parameters']): string {
  return (parameters['migrate_uri'] ?? '').replace('unix://', 'unix:');
}

function notMigrating({ id }: SimDomain): ReturnType<typeof refusal> {
  return refusal(`domain '${id.name}' is not being migrated`);
}
