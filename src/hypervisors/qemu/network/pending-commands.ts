/**
 * The commands that are due when a VM arrives and when its QEMU ends, such as removing its macvtap.
 * They are kept on disk, because the agent may restart before either.
 */

import { randomBytes } from 'node:crypto';
import { rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { z } from 'zod';
import type { Parsed } from '../../../util/input/json.ts';
import { attempt } from '../../../util/steps.ts';
import { listRecordFiles, readRecordFile } from '../../host/record-file.ts';
import { REAL_RECORD_FILES } from '../../host/records.ts';
import { isAlive, type ProcessIdentity } from '../../process/control.ts';
import { type Command, runProgram } from '../../vmm/host/iproute.ts';

export type PendingCommandList = Parsed<typeof schema>;

const commandListSchema = z.array(
  z.object({ argv: z.array(z.string()), env: z.record(z.string(), z.string()).optional() }),
);
const schema = z.object({
  /** Null while QEMU starts. */
  process: z.object({ pid: z.number(), startTicks: z.number() }).nullable(),
  onArrival: commandListSchema,
  onEnd: commandListSchema,
});

const NO_PENDING_COMMANDS: PendingCommandList = { process: null, onArrival: [], onEnd: [] };
const QEMU_EXIT_POLL_INTERVAL_MS = 200;
const instancesByDataDir = new Map<string, PendingCommands>();

export class PendingCommands {
  /** Told of each command that fails when nobody waits for it. */
  warn: (message: string) => void = () => {};
  /** The keys of an earlier agent's lists whose arrival is still due, by the pid of their QEMU. */
  readonly inheritedArrivalKeysByPid: Map<number, string> = new Map();
  readonly #directory: string;
  readonly #commandListsByKey = new Map<string, PendingCommandList>();
  readonly #runningCleanUps = new Set<Promise<void>>();
  #timer: NodeJS.Timeout | null = null;

  constructor(dataDir: string) {
    this.#directory = join(dataDir, 'qemu-networks');
  }

  static of(dataDir: string): PendingCommands {
    const pendingCommands =
      instancesByDataDir.get(resolve(dataDir)) ?? new PendingCommands(dataDir);
    instancesByDataDir.set(resolve(dataDir), pendingCommands);
    return pendingCommands;
  }

  static newKey(): string {
    return randomBytes(4).toString('hex');
  }

  /** Takes over from an earlier agent. */
  async recover(warn: (message: string) => void): Promise<void> {
    this.warn = warn;
    for (const [key, list] of this.#readStoredLists()) {
      if (this.#commandListsByKey.has(key)) continue;
      this.#commandListsByKey.set(key, list);
      if (list.process === null) void this.end(key);
      else if (isAlive(list.process) && list.onArrival.length > 0)
        this.inheritedArrivalKeysByPid.set(list.process.pid, key);
    }
    await this.cleanUpExitedQemus();
  }

  /** Throws if the list cannot be stored. Call it before the change that `onEnd` undoes. */
  add(
    key: string,
    { onArrival = [], onEnd = [] }: Partial<Omit<PendingCommandList, 'process'>>,
  ): void {
    if (onArrival.length + onEnd.length === 0) return;
    const list = this.#commandListsByKey.get(key) ?? NO_PENDING_COMMANDS;
    this.#store(key, {
      ...list,
      onArrival: [...list.onArrival, ...onArrival],
      onEnd: [...onEnd, ...list.onEnd],
    });
  }

  /** Ends the list, if there is one, when this process ends. */
  cleanUpOnProcessExit(key: string, { pid, startTicks }: ProcessIdentity): void {
    const list = this.#commandListsByKey.get(key);
    if (list === undefined) return;
    this.#store(key, { ...list, process: { pid, startTicks } });
    this.#poll();
  }

  /** Runs every command, and then rejects if one failed. Resolves with whether any was due. */
  async runArrivalCommands(key: string): Promise<boolean> {
    const dueCommands = this.#commandListsByKey.get(key)?.onArrival ?? [];
    if (dueCommands.length === 0) return false;
    const failures = await runCollectingFailures(dueCommands);
    const list = this.#commandListsByKey.get(key);
    if (list !== undefined) attempt(() => this.#store(key, { ...list, onArrival: [] }));
    if (failures.length > 0)
      throw new Error(`the VM's network is incomplete: ${failures.join('; ')}`);
    return true;
  }

  /** Never rejects. */
  async end(key: string): Promise<void> {
    const list = this.#commandListsByKey.get(key);
    if (list === undefined) return;
    this.#commandListsByKey.delete(key);
    const ending = runCollectingFailures(list.onEnd).then((failures) => {
      for (const failure of failures) this.warn(`cleaning up a VM's network: ${failure}`);
      attempt(() => rmSync(join(this.#directory, `${key}.json`), { force: true }));
      this.#runningCleanUps.delete(ending);
    });
    this.#runningCleanUps.add(ending);
    await ending;
  }

  /** Resolves once nothing is left of the QEMUs that have ended, so that their names and addresses are free. */
  async cleanUpExitedQemus(): Promise<void> {
    for (const [key, { process }] of this.#commandListsByKey) {
      if (process !== null && !isAlive(process)) void this.end(key);
    }
    this.#poll();
    await Promise.all(this.#runningCleanUps);
  }

  /** Polls, because QEMU may be an earlier agent's child, or no longer managed. */
  #poll(): void {
    if (this.#timer !== null || this.#commandListsByKey.size === 0) return;
    this.#timer = setTimeout(() => {
      this.#timer = null;
      void this.cleanUpExitedQemus();
    }, QEMU_EXIT_POLL_INTERVAL_MS).unref();
  }

  #store(key: string, list: PendingCommandList): void {
    this.#commandListsByKey.set(key, list);
    const path = join(this.#directory, `${key}.json`);
    REAL_RECORD_FILES.makeDirectory(this.#directory);
    REAL_RECORD_FILES.write(path, JSON.stringify(list));
  }

  #readStoredLists(): ReadonlyMap<string, PendingCommandList> {
    const lists = new Map<string, PendingCommandList>();
    const listing = attempt(() => listRecordFiles(REAL_RECORD_FILES, this.#directory));
    for (const file of listing.ok ? listing.value.filter((name) => name.endsWith('.json')) : []) {
      const path = join(this.#directory, file);
      const read = readRecordFile(REAL_RECORD_FILES, path, (text) =>
        schema.parse(JSON.parse(text)),
      );
      if (read.type === 'present') lists.set(file.slice(0, -'.json'.length), read.value);
    }
    return lists;
  }
}

async function runCollectingFailures(dueCommands: readonly Command[]): Promise<readonly string[]> {
  const failures: string[] = [];
  for (const command of dueCommands)
    await runProgram(command).catch(({ message }: Error) => failures.push(message));
  return failures;
}
