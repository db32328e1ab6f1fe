/**
 * The definitions of the group's VMs. Every host stores all of them. A definition is written to a majority of the voters and
 * read from a majority (Attiya, Bar-Noy and Dolev, 1995), so that no VM starts from a definition that was replaced.
 */
import { z } from 'zod';
import type { Storage, StoredRecord } from '../../../ports/storage.ts';
import { isLater, type Stamp } from '../../../protocols/placement/rule-book.ts';
import { DwcpError } from '../../../util/errors.ts';
import { promised } from '../../../util/promised.ts';
import { amount, name, readJson, vmName } from '../schemas.ts';
import { type Definition, definitionSchema } from './definition.ts';

export interface DefinitionEntry extends Stamp {
  readonly vm: string;
  /** Null once removed. The entry stays, or a host that was away would bring the definition back. */
  readonly definition: Definition | null;
}

export const entrySchema: z.ZodType<DefinitionEntry> = z.object({
  vm: vmName,
  version: amount.int(),
  author: name,
  definition: definitionSchema.nullable(),
});

const PREFIX = 'vm-definitions/';
const ENTRIES_MAX = 4_096;

/** The copies of one host. */
export class DefinitionStore {
  readonly #storage: Storage;
  readonly #entries = new Map<string, DefinitionEntry>();
  readonly #loaded: Promise<void>;
  /** Writes take turns, or an older entry could reach the disk last. */
  #turn: Promise<unknown>;

  constructor(storage: Storage) {
    this.#storage = storage;
    this.#loaded = this.#load();
    this.#turn = this.#loaded.catch(() => {});
  }

  async entries(): Promise<ReadonlyMap<string, DefinitionEntry>> {
    await this.#loaded;
    return this.#entries;
  }

  /** Resolves once `entry`, or a later entry, is durable. */
  keep(entry: DefinitionEntry): Promise<void> {
    const kept = this.#turn.then(() => this.#put(entry));
    this.#turn = kept.catch(() => {});
    return kept;
  }

  async #put(entry: DefinitionEntry): Promise<void> {
    const known = (await this.entries()).get(entry.vm);
    if (known !== undefined && !isLater(entry, known)) return;
    if (known === undefined && this.#entries.size >= ENTRIES_MAX) {
      const hint = 'Use the name of a VM that is not needed any more.';
      throw new DwcpError('ERR_DWCP_LIMIT', `${ENTRIES_MAX} names of VMs are in use`, { hint });
    }
    const value = new TextEncoder().encode(JSON.stringify(entry));
    await promised<void>((done) => this.#storage.put(PREFIX + entry.vm, value, done));
    this.#entries.set(entry.vm, entry);
  }

  async #load(): Promise<void> {
    const records = await promised<readonly StoredRecord[]>((done) =>
      this.#storage.list(PREFIX, done),
    );
    for (const { value } of records) {
      const entry = entrySchema.safeParse(readJson(new TextDecoder().decode(value))).data;
      if (entry !== undefined) this.#entries.set(entry.vm, entry);
    }
  }
}

export interface DefinitionHosts {
  /** This host among them. */
  all(): readonly string[];
  voters(): readonly string[];
  read(host: string, vm: string): Promise<DefinitionEntry | null>;
  write(host: string, entry: DefinitionEntry): Promise<unknown>;
}

export async function readDefinition(
  hosts: DefinitionHosts,
  vm: string,
): Promise<Definition | null> {
  const entry = await latest(hosts, vm);
  // The author may have died halfway: what was read once must be read ever after.
  if (entry !== null) await ofMajority(hosts, (host) => hosts.write(host, entry));
  return entry?.definition ?? null;
}

/** `said.author` must differ between any two writes. */
export async function writeDefinition(
  hosts: DefinitionHosts,
  said: Omit<DefinitionEntry, 'version'>,
): Promise<void> {
  const entry = { ...said, version: ((await latest(hosts, said.vm))?.version ?? 0) + 1 };
  await ofMajority(hosts, (host) => hosts.write(host, entry));
}

async function latest(hosts: DefinitionHosts, vm: string): Promise<DefinitionEntry | null> {
  const answers = await ofMajority(hosts, (host) => hosts.read(host, vm));
  return answers.reduce((best, entry) => (entry && (!best || isLater(entry, best)) ? entry : best));
}

/** Asks every host, and resolves with the answers of the first majority of voters. */
function ofMajority<T>(hosts: DefinitionHosts, ask: (host: string) => Promise<T>): Promise<T[]> {
  const voters = hosts.voters();
  const answers: T[] = [];
  return new Promise((resolve, reject) => {
    const asked = hosts.all().map(async (host) => {
      const answer = await ask(host);
      if (voters.includes(host) && answers.push(answer) > voters.length / 2) resolve([...answers]);
    });
    void Promise.allSettled(asked).then((results) => {
      const why = results.flatMap((each) =>
        'reason' in each ? (each.reason as Error).message : [],
      );
      const what = `definitions need a majority of the ${voters.length} voters: ${why.join('; ')}`;
      const hint = 'See who is missing with: dwcp group list';
      reject(new DwcpError('ERR_DWCP_NO_QUORUM', what, { hint }));
    });
  });
}
