/**
 * Leaves QEMU as a migration found it. The settings to go back to are saved in the run directory before the first one
 * changes, so that a restarted agent restores them too.
 */
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import { removePassBitmaps } from '../disks/dirty-bitmaps.ts';
import { stopDiskServer } from '../disks/disk-server.ts';
import { announce, isOver, OWN_CAPABILITIES, OWN_PARAMETERS, queryMigration } from '../migrate.ts';
import type { Qmp } from '../qmp.ts';
import {
  applySettings,
  filtered,
  type MigrationSettings,
  readSettings,
  settingsSchema,
} from './settings.ts';

const FILE = 'settings.json';
/** Stands in for the settings that an agent of an earlier release did not save. */
const UNKNOWN = 'unknown';
const savedSchema = z.union([settingsSchema, z.literal(UNKNOWN)]);

/** Marks a QEMU that an earlier release managed. Its migrations left their capabilities on. */
export function markUnrestored(runDirectory: string): void {
  if (!existsSync(join(runDirectory, FILE))) save(runDirectory, UNKNOWN);
}

export class Restorer {
  readonly #runDirectory: string;
  /** `due`: a migration has ended for dwcp, and QEMU is still to be restored. */
  #phase: 'idle' | 'migrating' | 'due';
  /** An agent died during a migration, and may have left its NBD server and dirty bitmaps. */
  #isInherited: boolean;
  /** Saving and restoring take turns, so that dwcp's own values are never saved as the operator's. Never rejects. */
  #turn: Promise<unknown> = Promise.resolve();

  constructor(runDirectory: string) {
    this.#runDirectory = runDirectory;
    this.#isInherited = existsSync(join(runDirectory, FILE));
    this.#phase = this.#isInherited ? 'due' : 'idle';
  }

  get isMigrating(): boolean {
    return this.#phase === 'migrating';
  }

  get isDue(): boolean {
    return this.#phase === 'due';
  }

  /** The operator's settings, even while dwcp's own are in force. */
  original(qmp: Qmp): Promise<MigrationSettings> {
    return this.#inTurn(async () => this.#originalOf(await readSettings(qmp)));
  }

  /** Must precede the first change. A destination passes the source's settings, which it will be left with. */
  begin(qmp: Qmp, source: MigrationSettings | null = null): Promise<void> {
    this.#phase = 'migrating';
    return this.#inTurn(async () => {
      const found = await readSettings(qmp);
      const { capabilities, parameters } = overlaid(this.#originalOf(found), source);
      const isChanged = (name: string, value: unknown): boolean =>
        OWN_PARAMETERS.has(name) || value !== found.parameters[name];
      save(this.#runDirectory, { capabilities, parameters: filtered(parameters, isChanged) });
    });
  }

  /** The migration has ended, and the VM is this host's. */
  end(): void {
    if (this.#phase === 'migrating') this.#phase = 'due';
  }

  /** Restores QEMU if that is due and QEMU's own migration is over. Never rejects: after a failure it stays due. */
  async restore(qmp: Qmp): Promise<void> {
    await this.#inTurn(async () => {
      // In post-copy the guest runs long before QEMU's migration ends, and QEMU would accept the change.
      if (!this.isDue || !isOver(await queryMigration(qmp)) || !this.isDue) return;
      const saved = this.#saved();
      const settings = saved === UNKNOWN ? withoutLeftovers(await readSettings(qmp)) : saved;
      // A destination QEMU announces the VM as soon as it has loaded, even if the migration is then aborted.
      announce(qmp);
      if (settings !== null) await applySettings(qmp, settings);
      if (this.#isInherited) {
        await stopDiskServer(qmp, this.#runDirectory);
        await removePassBitmaps(qmp);
        this.#isInherited = false;
      }
      rmSync(join(this.#runDirectory, FILE), { force: true });
      if (this.isDue) this.#phase = 'idle';
    }).catch(() => {});
  }

  /** Runs a trial that changes QEMU and changes it back, unless a migration is under way. */
  whileIdle(trial: () => Promise<void>): Promise<void> {
    return this.#inTurn(async () => (this.isMigrating ? undefined : trial()));
  }

  #originalOf(found: MigrationSettings): MigrationSettings {
    const saved = this.#saved();
    return overlaid(found, saved === UNKNOWN ? withoutLeftovers(found) : saved);
  }

  #saved(): z.infer<typeof savedSchema> | null {
    const path = join(this.#runDirectory, FILE);
    if (!existsSync(path)) return null;
    try {
      return savedSchema.parse(JSON.parse(readFileSync(path, 'utf8')));
    } catch {
      return UNKNOWN;
    }
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#turn.then(work);
    this.#turn = result.catch(() => {});
    return result;
  }
}

/** No `fsync`: the file only has to outlive the agent, and QEMU does not outlive the host. */
function save(runDirectory: string, saved: z.infer<typeof savedSchema>): void {
  const path = join(runDirectory, FILE);
  writeFileSync(`${path}.new`, JSON.stringify(saved), { mode: 0o600 });
  renameSync(`${path}.new`, path);
}

/** `base` with the values of `top`. Names that `base` lacks are unknown to this QEMU, and are dropped. */
function overlaid(base: MigrationSettings, top: MigrationSettings | null): MigrationSettings {
  const over = <T>(own: Readonly<Record<string, T>>, other: typeof own = {}): typeof own => ({
    ...own,
    ...filtered(other, (name) => Object.hasOwn(own, name)),
  });
  return {
    capabilities: over(base.capabilities, top?.capabilities),
    parameters: over(base.parameters, top?.parameters),
  };
}

/** Every migration by dwcp turns on `return-path` and `events`. Without both, the capabilities are the operator's. */
function withoutLeftovers({ capabilities }: MigrationSettings): MigrationSettings {
  const isLeft = capabilities['return-path'] === true && capabilities['events'] === true;
  const names = isLeft ? OWN_CAPABILITIES.filter((name) => name in capabilities) : [];
  return { capabilities: Object.fromEntries(names.map((name) => [name, false])), parameters: {} };
}
