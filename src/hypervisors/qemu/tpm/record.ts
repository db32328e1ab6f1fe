/** Which swtpm serves a QEMU. It is recorded in the run directory, so that it outlives the agent. */

import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { ENCRYPTION_KEY_OPTIONS, TPM_VERSIONS } from '../../../ports/vmm/swtpm.ts';
import type { Parsed } from '../../../util/input/json.ts';
import { type RecordRead, readRecordFile, valueIfPresent } from '../../host/record-file.ts';
import { fileChangeStampOf, REAL_RECORD_FILES } from '../../host/records.ts';
import { kill } from '../../process/control.ts';
import { commandLine, workingDirectoryOf } from '../../process/find.ts';
import { isHang, pathExists, storage } from '../../storage/storage.ts';
import type { FindSwtpm } from '../../vmm/handover/tpm.ts';
import { tpmSocketOf } from './arguments.ts';
import { allSwtpms, realSocketPath, type Swtpm, swtpmsListeningAt } from './find-swtpm.ts';
import { TpmState } from './state.ts';

export type TpmRecord = Parsed<typeof schema>;

export type AgentStartedSwtpm = Parsed<typeof ownSwtpmSchema>;

const ownSwtpmSchema = z.object({
  /** The source of the migration uses the same state directory. */
  isShared: z.boolean(),
  hasMadeDirectory: z.boolean(),
});

const schema = z.object({
  process: z.object({ pid: z.number(), startTicks: z.number() }),
  version: z.enum(TPM_VERSIONS),
  statePath: z.string().nullable(),
  keys: z.array(z.enum(ENCRYPTION_KEY_OPTIONS)).readonly(),
  handsOverLock: z.boolean(),
  /** Present if dwcp started the swtpm for this run directory. */
  own: ownSwtpmSchema.optional(),
});

const TPM_RECORD_FILE = 'tpm.json';
const MARK_RETRY_MS = 1_000;

/** The end of the last change to each QEMU's TPM state, by run directory. */
const lastChanges = new Map<string, Promise<unknown>>();

/**
 * Null if no swtpm was recorded. If the record is unreadable, the swtpm is looked up in `/proc`.
 * Throws if that fails too.
 */
export async function readTpmRecord(runDirectory: string, pid: number): Promise<TpmRecord | null> {
  const read = readTpmRecordFile(runDirectory);
  if (read.type !== 'unreadable') return read.type === 'present' ? read.value : null;
  const socket = tpmSocketOf(commandLine(pid).slice(1));
  const swtpm = socket === null ? null : await findServingSwtpm(socket, pid);
  if (swtpm === null) throw read.error;
  return swtpm;
}

export function tpmRecordChangeStamp(runDirectory: string): string {
  return fileChangeStampOf(join(runDirectory, TPM_RECORD_FILE));
}

function readTpmRecordFile(runDirectory: string): RecordRead<TpmRecord> {
  const path = join(runDirectory, TPM_RECORD_FILE);
  return readRecordFile(REAL_RECORD_FILES, path, (text) => schema.parse(JSON.parse(text)));
}

async function findServingSwtpm(socket: string, pid: number): Promise<Swtpm | null> {
  const servingSwtpms = (await swtpmsListeningAt(resolve(workingDirectoryOf(pid), socket))).filter(
    ({ hasClient }) => hasClient,
  );
  return servingSwtpms.length === 1 ? (servingSwtpms[0] ?? null) : null;
}

export function writeTpmRecord(runDirectory: string, record: TpmRecord): void {
  REAL_RECORD_FILES.write(
    join(runDirectory, TPM_RECORD_FILE),
    JSON.stringify(schema.parse(record)),
  );
}

/** Records the swtpm of a running QEMU. Null if it has none, or if that cannot be told for sure. */
export async function recordSwtpm(
  runDirectory: string,
  pid: number,
  args: readonly string[],
): Promise<TpmRecord | null> {
  const socket = tpmSocketOf(commandLine(pid).slice(1)) ?? tpmSocketOf(args);
  if (socket === null) return null;
  const tpmRecord = await readTpmRecord(runDirectory, pid);
  if (tpmRecord !== null) return tpmRecord;
  const swtpm = await findServingSwtpm(socket, pid);
  if (swtpm !== null) writeTpmRecord(runDirectory, swtpm);
  return swtpm;
}

export async function findSwtpmOfQemu(runDirectory: string, pid: number): ReturnType<FindSwtpm> {
  const swtpm =
    (await readTpmRecord(runDirectory, pid)) ?? (await recordSwtpm(runDirectory, pid, []));
  return swtpm ?? (tpmSocketOf(commandLine(pid).slice(1)) === null ? null : 'unknown');
}

export function tpmStateOf(
  record: Pick<TpmRecord, 'statePath' | 'version'> | null,
): TpmState | null {
  return record?.statePath ? new TpmState(record.statePath, record.version) : null;
}

/**
 * Makes this QEMU's TPM state the one that the VM's next start uses. Call it only on the VM's
 * owner. Under post-copy the state arrives after the commit, so an early call does nothing.
 */
export function makeTpmStateCurrent(runDirectory: string, pid: number, vm: string): Promise<void> {
  return afterEarlierChanges(runDirectory, async () => {
    const record = await readTpmRecord(runDirectory, pid);
    const state = tpmStateOf(record);
    if (state?.isInGenerationDirectory && (await pathExists(state.file)))
      await state.makeCurrent(vm, record?.own?.isShared ?? false);
  });
}

/** A clean-up must not remove a generation that is about to become current. */
function afterEarlierChanges(runDirectory: string, change: () => Promise<void>): Promise<void> {
  const changed = (lastChanges.get(runDirectory) ?? Promise.resolve()).then(change);
  const ended: Promise<unknown> = changed
    .catch(() => {})
    .then(() => lastChanges.get(runDirectory) === ended && lastChanges.delete(runDirectory));
  lastChanges.set(runDirectory, ended);
  return changed;
}

/**
 * Sends a QEMU's swtpm SIGKILL, and only then calls `killQemu`: a swtpm of 0.8 or later that loses
 * its client saves its state once more, possibly over that of the VM's new owner. Both happen at
 * once, unless the swtpm must be searched for.
 */
export async function killSwtpmOfQemu(
  runDirectory: string,
  pid: number,
  hasVmLeft: boolean,
  killQemu: () => void = () => {},
): Promise<void> {
  const read = readTpmRecordFile(runDirectory);
  // A swtpm that cannot be found must not keep a QEMU from being killed.
  const record =
    read.type === 'unreadable'
      ? await readTpmRecord(runDirectory, pid).catch(() => null)
      : valueIfPresent(read);
  const cleanedUp = record && killSwtpmAndCleanUp(runDirectory, record, hasVmLeft);
  killQemu();
  await cleanedUp;
}

async function killSwtpmAndCleanUp(
  runDirectory: string,
  record: TpmRecord,
  hasVmLeft: boolean,
): Promise<void> {
  // Storage that hangs or fails must not keep a QEMU from being killed.
  await new Promise((resolve) => kill(record.process, resolve));
  const state = tpmStateOf(record);
  await afterEarlierChanges(runDirectory, async () => {
    if (state !== null && hasVmLeft) await markOutdatedOnceStorageAnswers(state);
    await state?.removeIfUnused().catch(() => {});
    if (state !== null && record.own?.hasMadeDirectory)
      await storage.rmdir(state.directory).catch(() => {});
    await storage.remove(join(runDirectory, TPM_RECORD_FILE)).catch(() => {});
  });
}

/** Without the mark, the VM could boot here with an old TPM state. */
async function markOutdatedOnceStorageAnswers(state: TpmState): Promise<void> {
  while (await state.markOutdated().then(() => false, isHang))
    await sleep(MARK_RETRY_MS, undefined, { ref: false });
}

/** Spares the swtpm of an adopted QEMU, which may outlive its run directory. */
export async function killAgentStartedSwtpm(runDirectory: string): Promise<void> {
  const read = readTpmRecordFile(runDirectory);
  if (read.type === 'present' && read.value.own)
    await killSwtpmAndCleanUp(runDirectory, read.value, false);
  if (read.type !== 'unreadable') return;
  // Only a swtpm that dwcp started listens in the run directory.
  const runDirectoryPrefix = `${await storage.realpath(runDirectory)}/`;
  for (const swtpm of allSwtpms()) {
    const sockets = await Promise.all(swtpm.sockets.map(realSocketPath));
    if (sockets.some((path) => path.startsWith(runDirectoryPrefix)))
      await killSwtpmAndCleanUp(runDirectory, swtpm, false);
  }
}
