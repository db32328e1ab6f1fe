/** libvirt's migration job lives as long as one connection, which a keeper holds open too. */
import type { DomainId, LibvirtConnection, ProcessId } from '../../ports/libvirt/daemon.ts';
import type { DomainRecord, LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import type { DwcpError } from '../../util/errors.ts';
import { attempt, call, type Steps } from '../../util/steps.ts';

export class MigrationJob {
  readonly connection: LibvirtConnection;
  /** Set once libvirtd has closed the connection, and so has lost the job. */
  connectionLossError: DwcpError | null = null;
  onLost: (error: DwcpError) => void = () => {};
  /** An operator has paused the VM since the job began. */
  isVmSuspended = false;
  readonly #keeperProcessLabel: string;
  #isStartingKeeper = false;
  #isEnded = false;

  /** Opens the connection and starts its keeper. Both are noted, with `recordChanges`, before any phase. */
  static *open(
    host: LibvirtDriverHost,
    domain: DomainId,
    recordChanges: Partial<DomainRecord>,
  ): Steps<MigrationJob> {
    const label = host.keeperProcessLabel(domain.name);
    const job = new MigrationJob(
      yield* call<LibvirtConnection>((done) => host.daemon.connect(done)),
      label,
    );
    try {
      const keeper = yield* call<ProcessId>((done) => job.connection.startJobKeeper(label, done));
      const recorded = attempt(() => updateRecord(host, domain, { ...recordChanges, keeper }));
      if (recorded.ok) return job;
      yield* call<void>((done) => host.process(keeper).kill(done));
      throw recorded.error;
    } catch (error) {
      job.connection.close();
      throw error;
    }
  }

  private constructor(connection: LibvirtConnection, label: string) {
    this.#keeperProcessLabel = label;
    this.connection = connection;
    connection.onClose((error) => {
      this.connectionLossError = error;
      this.onLost(error);
    });
  }

  /** Without a keeper, this agent's end would leave libvirtd waiting for the frozen QEMU. */
  replaceDeadKeeper(host: LibvirtDriverHost, domain: DomainId): void {
    const recordedKeeperProcess = host.records.read(domain.name)?.keeper;
    if (this.#isStartingKeeper || this.#isEnded || this.connectionLossError !== null) return;
    if (recordedKeeperProcess === undefined || host.process(recordedKeeperProcess).isAlive())
      return;
    this.#isStartingKeeper = true;
    this.connection.startJobKeeper(this.#keeperProcessLabel, (started) => {
      this.#isStartingKeeper = false;
      if (!started.ok) return;
      const keeper = started.value;
      const isRecorded = !this.#isEnded && attempt(() => updateRecord(host, domain, { keeper })).ok;
      if (!isRecorded) host.process(keeper).kill(() => {});
    });
  }

  end(): void {
    this.#isEnded = true;
    this.connection.close();
  }
}

/** Ends the domain's job, also one of an earlier agent. Its QEMU must not be frozen. */
export function* endJob(
  host: LibvirtDriverHost,
  name: string,
  job: MigrationJob | null,
): Steps<void> {
  job?.end();
  const keeper = host.records.read(name)?.keeper;
  if (keeper !== undefined) yield* call<void>((done) => host.process(keeper).kill(done));
}

/**
 * Also ends the keepers that a damaged or deleted note no longer names. No QEMU of that name may be
 * alive: libvirtd would kill one that is arriving, and hang on one that is frozen.
 */
export function* endAllJobs(host: LibvirtDriverHost, name: string): Steps<void> {
  const jobKeepers = host.findKeepers(host.keeperProcessLabel(name));
  // A keeper that has outlived upgrades may have no label, so only the note names it.
  yield* endJob(host, name, null);
  for (const keeper of jobKeepers) {
    const process = host.process(keeper);
    if (process.isAlive()) yield* call<void>((done) => process.kill(done));
  }
}

export function updateRecord(
  { records, hook }: LibvirtDriverHost,
  { name, uuid }: DomainId,
  changes: Partial<DomainRecord>,
): void {
  const record = { ...records.read(name), ...changes, name, uuid };
  const { sharedDisks, sharedImages = [] } = record;
  if (sharedDisks !== undefined) hook.preserveImageOwners(uuid, [...sharedDisks, ...sharedImages]);
  records.write(record);
}
