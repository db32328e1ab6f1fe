/**
 * Ends a domain's QEMU. libvirtd is asked first, because only its own ends of a migration leave the
 * owner of a shared image alone. A frozen QEMU cannot obey and must never be thawed, so it is killed.
 */
import {
  type DomainState,
  type LibvirtConnection,
  MIGRATE_FLAGS,
} from '../../ports/libvirt/daemon.ts';
import type { Completion } from '../../util/errors.ts';
import { call, type Steps, sleep, sleepUntil, tryCall } from '../../util/steps.ts';
import { keepDefinitionIfChanged } from './changed-definition.ts';
import type { Domain } from './domain.ts';
import { endJob } from './job.ts';
import { killParkedQemu } from './parked-save.ts';

/** Without `undefineSource`, with which Confirm would also delete the TPM state. */
export const SOURCE_MIGRATE_FLAGS: number =
  MIGRATE_FLAGS.live |
  MIGRATE_FLAGS.changeProtection |
  // dwcp checks and copies the disks itself.
  MIGRATE_FLAGS.unsafe;

/** How long libvirtd gets before SIGKILL. One that has restarted waits for a frozen QEMU for ever. */
const FROZEN_SIGKILL_GRACE_MS = 1_000;
const SIGKILL_GRACE_MS = 15_000;
/** A large VM takes seconds to exit, and libvirtd would see a crash if the agent died before Confirm. */
const EXIT_BEFORE_CONFIRM_MAX_MS = 200;
const QEMU_EXIT_POLL_INTERVAL_MS = 2;
/** How long a stopped libvirtd is awaited. After that, the periodic look undefines the domain. */
const UNDEFINE_ATTEMPTS_MAX = 300;
const UNDEFINE_RETRY_DELAY_MS = 100;

type LibvirtRequest = (libvirt: LibvirtConnection, done: Completion<void>) => void;

/**
 * Kills QEMU. A migration's source is undefined too, but its NVRAM and TPM state stay. A domain that
 * is merely stopped stays defined, as after `virsh destroy`.
 */
export function* removeDomain(domain: Domain, isKnownMigrationSource = false): Steps<void> {
  const { host, id } = domain;
  const { incoming, outgoing } = domain.record;
  const isFrozenForSwitchover = domain.isFrozen() && !domain.isParked;
  // An agent that has restarted since the freeze only kills the VM.
  const isMigrationSource =
    isKnownMigrationSource || (outgoing !== undefined && isFrozenForSwitchover);
  const isArriving = incoming !== undefined && incoming.hasArrived !== true;
  // The other host has the snapshots then.
  const hasSnapshotsOnPeer = isArriving || isFrozenForSwitchover;
  if (domain.latch?.isSaving) yield* killParkedQemu(domain);
  if (domain.process.isAlive()) yield* killQemu(domain, isArriving);
  // The name may belong to a newer QEMU by now.
  if (host.findQemu(id.name) === null) {
    if (hasSnapshotsOnPeer) host.snapshots.remove(id.uuid);
    yield* endJob(host, id.name, domain.job);
    if (!isMigrationSource || (yield* undefine(domain))) host.records.remove(id.name);
  }
  domain.detach();
}

function* killQemu(domain: Domain, isArriving: boolean): Steps<void> {
  const { id, process, isParked } = domain;
  const isFrozen = process.isFrozen();
  if (isFrozen && !isArriving && !isParked) return yield* killFrozenSource(domain);
  // Before QEMU, or libvirtd would ask the frozen swtpm to save its state, and wait for it.
  if (isParked) yield* tryCall<void>((done) => process.storage.tpm.kill(done));
  const request = new PendingRequest(domain, (libvirt, done) => {
    if (isArriving) libvirt.finishMigration(id.name, MIGRATE_FLAGS.live, true, done);
    else libvirt.destroy(id, done);
  });
  if (isFrozen) yield* request.wait(FROZEN_SIGKILL_GRACE_MS, () => process.hasPendingSigterm());
  else yield* request.wait(SIGKILL_GRACE_MS);
  yield* call<void>((done) => process.kill(done));
  yield* request.wait(SIGKILL_GRACE_MS);
}

/**
 * Confirm sleeps for 200 ms unless QEMU is gone already. But libvirtd takes an earlier end for a
 * crash, so the agent hides it until Confirm has been answered.
 */
function* killFrozenSource(domain: Domain): Steps<void> {
  const { id, process } = domain;
  const releaseMonitor = hasLiveJob(domain) ? process.holdMonitor() : null;
  let confirm: PendingRequest;
  try {
    if (releaseMonitor !== null) {
      process.kill(() => {});
      yield* waitUntil(domain, EXIT_BEFORE_CONFIRM_MAX_MS, () => !process.isAlive());
    }
    confirm = new PendingRequest(domain, (libvirt, done) =>
      libvirt.confirmMigration(id, SOURCE_MIGRATE_FLAGS, false, done),
    );
    const needsSigkill = (): boolean => releaseMonitor === null && process.hasPendingSigterm();
    yield* confirm.wait(FROZEN_SIGKILL_GRACE_MS, needsSigkill);
  } finally {
    releaseMonitor?.();
  }
  yield* call<void>((done) => process.kill(done));
  yield* confirm.wait(SIGKILL_GRACE_MS);
}

function hasLiveJob({ job, isParked }: Domain): boolean {
  return job !== null && job.connectionLossError === null && !isParked;
}

/** A call that ends QEMU. Its outcome does not matter, because SIGKILL follows. */
class PendingRequest {
  readonly #domain: Domain;
  #isAnswered = false;

  constructor(domain: Domain, request: LibvirtRequest) {
    this.#domain = domain;
    const markAnswered = (): void => {
      this.#isAnswered = true;
    };
    if (domain.job !== null && hasLiveJob(domain)) request(domain.job.connection, markAnswered);
    else domain.askPastLatch(request, markAnswered);
  }

  *wait(limitMs: number, endsEarly: () => boolean = () => false): Steps<void> {
    yield* waitUntil(this.#domain, limitMs, () => this.#isAnswered || endsEarly());
  }
}

function waitUntil({ host }: Domain, limitMs: number, isOver: () => boolean): Steps<void> {
  const endUs = host.clock.nowUs() + limitMs * 1000;
  return sleepUntil(host.clock, isOver, { endUs, everyMs: QEMU_EXIT_POLL_INTERVAL_MS });
}

/** Returns whether libvirtd no longer knows the domain. */
function* undefine(domain: Domain): Steps<boolean> {
  const { id, host } = domain;
  const lookUpDomain = (libvirt: LibvirtConnection, done: Completion<unknown>): void =>
    libvirt.lookup(id.name, done);
  for (let tries = 0; tries < UNDEFINE_ATTEMPTS_MAX && !domain.isDetached; tries++) {
    if (host.findQemu(id.name) !== null || domain.record.incoming?.isFinishing === false) break;
    yield* tryCall<void>((done) =>
      domain.ask((libvirt, next) => domain.run(undefineIfOff(domain, libvirt), next), done),
    );
    const lookupOutcome = yield* tryCall((done) => domain.ask(lookUpDomain, done));
    if (lookupOutcome.ok && lookupOutcome.value === null) return true;
    yield* sleep(host.clock, UNDEFINE_RETRY_DELAY_MS);
  }
  return false;
}

function* undefineIfOff({ id, host, record }: Domain, libvirt: LibvirtConnection): Steps<void> {
  // libvirtd accepts an edit even while QEMU is frozen.
  yield* keepDefinitionIfChanged(host, libvirt, id, record.outgoing?.definitionChecksum);
  // Undefining a domain that libvirtd still takes for active would make it delete the TPM state.
  const { state } = yield* call<DomainState>((done) => libvirt.state(id, done));
  if (state === 'off') yield* call<void>((done) => libvirt.undefine(id, done));
}
