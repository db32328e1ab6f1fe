/**
 * Saves a parked domain, which may run on another host by now. libvirt's own save is not used: after
 * a failure QEMU would take its images back, and at the end libvirt would let swtpm store its state.
 */
import type { ParkedSaveOptions } from '../../ports/hypervisor/guest.ts';
import { type LibvirtConnection, XML_FLAGS } from '../../ports/libvirt/daemon.ts';
import type { MemoryWriter, SavedMemory, SavedXml } from '../../ports/libvirt/saved-memory.ts';
import type { QemuProcess } from '../../ports/vmm/process.ts';
import { definitionChecksum, writableFilesOfSpec } from '../../protocols/libvirt/definition.ts';
import { fieldsOf } from '../../protocols/vmm/answers.ts';
import { prepareToSave } from '../../protocols/vmm/handover/saving.ts';
import { runCommand } from '../../protocols/vmm/qmp-sequence.ts';
import { isMigrationOver, parseMigrationInfo } from '../../protocols/vmm/status.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import { call, type Steps, sleep, tryCall, trySteps, withTimeout } from '../../util/steps.ts';
import type { Parking } from '../process/parking.ts';
import { qmpSequenceSteps } from '../vmm/run-qmp-sequence.ts';
import { DEFINITION_XML_FLAGS } from './changed-definition.ts';
import type { Domain } from './domain.ts';

const ANSWER_TIMEOUT_US = 30_000_000;
const STALL_TIMEOUT_US = 60_000_000;
const POLL_INTERVAL_MS = 100;

/** Implements `MemorySaver.saveParked`. */
export function* saveParkedDomain(
  domain: Domain,
  parking: Parking,
  options: ParkedSaveOptions,
): Steps<void> {
  const { host, id } = domain;
  // A park waits for as long as the storage hangs.
  yield* inTime<void>(domain, 'QEMU or its storage', (done) => parking.awaitParked(done));
  if ((domain.record.incoming ?? domain.record.outgoing) !== undefined)
    throw new DwcpError('ERR_DWCP_GUEST_STATE', 'its last migration has not ended');
  parking.beginSaving();
  const saved = yield* trySteps(save(domain, options));
  yield* killParkedQemu(domain);
  if (saved.ok) return;
  host.savedMemories.discard(id.name);
  throw saved.error;
}

/** Without libvirtd, whose SIGTERM would cancel the save, after which QEMU takes its images back. */
export function* killParkedQemu({ process }: Domain): Steps<void> {
  yield* tryCall<void>((done) => process.storage.tpm.kill(done));
  yield* tryCall<void>((done) => process.kill(done));
}

function* save(domain: Domain, { run, leaveGuard }: ParkedSaveOptions): Steps<void> {
  const { host, id, process, reference } = domain;
  const readXml = (flags: number): Steps<string> =>
    inTime(domain, 'libvirtd', (done) =>
      domain.askPastLatch((libvirt, next) => libvirt.xml(id, flags, next), done),
    );
  const xml = {
    migratable: yield* readXml(XML_FLAGS.secrets | XML_FLAGS.migratable),
    live: yield* readXml(0),
  };
  const definition = yield* readXml(DEFINITION_XML_FLAGS);
  const record: SavedMemory = {
    ...id,
    ...run,
    stage: 'saving',
    wasRunning: process.storage.parkingRecord.read()?.wasRunning === true,
    definitionChecksum: definitionChecksum(definition),
  };
  host.savedMemories.write(record);
  const writer = yield* call<MemoryWriter>((done) =>
    host.memoryFiles.openWriter(id, reference, done),
  );
  const sent = yield* trySteps(send(domain, writer, xml, leaveGuard));
  yield* killParkedQemu(domain);
  const closed = yield* tryCall<void>((done) => writer.close(done));
  if (!sent.ok) throw sent.error;
  if (!closed.ok) throw closed.error;
  const files = writableFilesOfSpec({ xml: definition, uuid: id.uuid });
  const written = yield* tryCall<number>((done) => host.memoryFiles.lastWriteMs(files, done));
  const lastWriteMs = written.ok ? written.value : undefined;
  host.savedMemories.write({ ...record, stage: 'saved', lastWriteMs });
}

function* send(
  domain: Domain,
  writer: MemoryWriter,
  xml: SavedXml,
  leaveGuard: ParkedSaveOptions['leaveGuard'],
): Steps<void> {
  const { host, id, process } = domain;
  const qemu = monitorOf(domain);
  yield* inTime(domain, 'the guard', leaveGuard);
  yield* call<void>((done) => process.storage.tpm.thaw(done));
  process.thaw();
  yield* qmpSequenceSteps(qemu, prepareToSave());
  const uri = yield* inTime<string>(domain, 'libvirtd', (done) =>
    writer.connect(host.savedMemories.pathOf(id), xml, done),
  );
  yield* qmpSequenceSteps(qemu, runCommand('migrate', { uri }));
  yield* awaitSent(domain, writer);
}

function* awaitSent(domain: Domain, writer: MemoryWriter): Steps<void> {
  const { clock } = domain.host;
  const ask = (command: string): Steps<unknown> =>
    qmpSequenceSteps(monitorOf(domain), runCommand(command));
  const failure = (what: string): DwcpError => new DwcpError('ERR_DWCP_GUEST_FAILED', what);
  let progress: { readonly sentBytes: unknown; readonly atUs: number } | null = null;
  while (progress === null || clock.nowUs() < progress.atUs + STALL_TIMEOUT_US) {
    if (writer.error !== null) throw writer.error;
    const answer = yield* ask('query-migrate');
    if (fieldsOf(yield* ask('query-status'))['running'] !== false)
      throw failure('somebody resumed it while it was being saved');
    const migration = parseMigrationInfo(answer);
    if (migration.status === 'completed') return;
    if (isMigrationOver(migration)) throw failure(`QEMU's migration ended as ${migration.status}`);
    const sentBytes = fieldsOf(fieldsOf(answer)['ram'])['transferred'];
    if (progress === null || progress.sentBytes !== sentBytes)
      progress = { sentBytes, atUs: clock.nowUs() };
    yield* sleep(clock, POLL_INTERVAL_MS);
  }
  throw failure(`nothing was written for ${STALL_TIMEOUT_US / 1e6} s`);
}

function monitorOf(domain: Domain): Pick<QemuProcess, 'execute'> {
  return {
    execute: (command, args, done) => {
      const request = (libvirt: LibvirtConnection, next: Completion<unknown>): void =>
        libvirt.qmp(domain.id, command, args, next);
      domain.run(
        inTime(domain, 'QEMU', (answered) => domain.askPastLatch(request, answered)),
        done,
      );
    },
  };
}

function inTime<T>(
  { host }: Domain,
  who: string,
  request: (done: Completion<T>) => void,
): Steps<T> {
  const timeoutError = (): DwcpError => new DwcpError('ERR_DWCP_TIMEOUT', `${who} does not answer`);
  return call((done) =>
    withTimeout(host.clock, ANSWER_TIMEOUT_US, call(request), timeoutError, done),
  );
}
