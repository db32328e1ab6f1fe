/**
 * The guest's client process, on its own host. The client fills the guest, then sends requests on one connection and
 * checks every answer. The longest time without an answer is the downtime that a client sees.
 */
import { closeSync, openSync, readFileSync, readSync, writeFileSync } from 'node:fs';
import { GuestClient, type GuestPlace, type GuestReply } from './guest-client.ts';
import { randomOf, realFiles, Values } from './guest-content.ts';

export interface FillPlan {
  readonly type: 'fill';
  readonly at: GuestPlace;
  readonly seed: number;
  /** The seed of the files that all VMs of one image share. */
  readonly imageSeed: number;
  readonly fileBytes: number;
  /** The file that stores the list of source files; see `realFiles`. */
  readonly listPath: string;
  /** Values are added until the guest's free memory falls below this. */
  readonly freeBytesLeft: number;
}

export interface LoadPlan {
  readonly type: 'load';
  readonly at: GuestPlace;
  readonly seed: number;
  readonly operationsPerSec: number;
  /** The same file as in the {@link FillPlan}. */
  readonly listPath: string;
  /** The share of operations that write. The rest read. */
  readonly writeShare: number;
  /** The file that passes each record's version on to the next client process. */
  readonly versionsPath: string;
}

export type LoadCommand = FillPlan | LoadPlan | { readonly type: 'mark' | 'report' | 'end' };

export interface LoadReport {
  readonly operations: number;
  /** The longest time without a reply since the last `mark` command. */
  readonly longestGapMs: number;
  /** The first wrong or failed answer. Null when every answer was right. */
  readonly fault: string | null;
}

export type LoadMessage =
  | { readonly type: 'filled' | 'loading' | 'marked' | 'ended' }
  | ({ readonly type: 'report' } & LoadReport)
  | { readonly type: 'failed'; readonly error: string };

const BOOT_WITHIN_MS = 180_000;
const PART_BYTES = 256 * 1024;
const AHEAD = 32;
/** The number of records that the load rewrites and reads, about 20 MiB in total. */
const RECORDS = 10_000;
const OUTSTANDING_MAX = 64;
const STEP_MS = 5;
const VALUES_PER_CHECK = 500;

/**
 * Stores the records first, because the load needs all of them. Files and other values fill the
 * rest.
 */
async function fill(client: GuestClient, plan: FillPlan): Promise<LoadMessage> {
  const values = new Values(plan.seed, plan.listPath);
  const putSome = async (from: number, count: number, of: (at: number) => [string, Buffer]) => {
    const replies = Array.from({ length: count }, (_, at) => {
      const [key, value] = of(from + at);
      return client.ask('put', key, value);
    });
    return (await Promise.all(replies)).some((reply) => reply.isFull);
  };
  for (let index = 0; index < RECORDS; index += AHEAD) {
    const count = Math.min(AHEAD, RECORDS - index);
    if (await putSome(index, count, (at) => [`record-${at}`, values.record(at, 0)])) {
      return { type: 'failed', error: 'the guest has no room for the records' };
    }
  }
  await fillFiles(client, plan);
  for (let index = 0; ; index += AHEAD) {
    if (await putSome(index, AHEAD, (at) => [`value-${at}`, values.of(at)])) break;
    if (index % VALUES_PER_CHECK < AHEAD && (await freeBytes(client)) < plan.freeBytesLeft) break;
  }
  return { type: 'filled' };
}

async function fillFiles(
  client: GuestClient,
  { imageSeed, fileBytes, listPath }: FillPlan,
): Promise<void> {
  let sent = 0;
  for (const [index, path] of realFiles(imageSeed, listPath).entries()) {
    if (sent >= fileBytes) break;
    const fd = openSync(path, 'r');
    for (;;) {
      const part = Buffer.alloc(PART_BYTES);
      const bytesRead = readSync(fd, part, 0, PART_BYTES, null);
      if (bytesRead === 0) break;
      const reply = client.ask('append', `file-${index}`, part.subarray(0, bytesRead));
      sent += bytesRead;
      if (client.outstanding >= AHEAD && (await reply).isFull) return;
    }
    closeSync(fd);
  }
  await client.ask('memory');
}

async function freeBytes(client: GuestClient): Promise<number> {
  const { value } = await client.ask('memory');
  return Number(/MemFree:\s+(\d+) kB/.exec(value?.toString('latin1') ?? '')?.[1] ?? 0) * 1024;
}

class Load {
  readonly #client: GuestClient;
  readonly #plan: LoadPlan;
  readonly #values: Values;
  readonly #random: () => number;
  readonly #versions: number[];
  readonly #timer: NodeJS.Timeout;
  #startedAtMs = performance.now();
  #issued = 0;
  #operations = 0;
  #lastAtMs = performance.now();
  #longestGapMs = 0;
  #fault: string | null = null;

  constructor(client: GuestClient, plan: LoadPlan) {
    this.#client = client;
    this.#plan = plan;
    this.#values = new Values(plan.seed, plan.listPath);
    this.#random = randomOf(Math.trunc(performance.timeOrigin));
    this.#versions = JSON.parse(readFileSync(plan.versionsPath, 'utf8')) as number[];
    this.#timer = setInterval(() => this.#step(), STEP_MS);
  }

  mark(): void {
    this.#longestGapMs = 0;
  }

  report(): LoadReport {
    const gapMs = Math.max(this.#longestGapMs, performance.now() - this.#lastAtMs);
    return { operations: this.#operations, longestGapMs: gapMs, fault: this.#fault };
  }

  /** Waits for every answer before saving the versions, so that the file matches the guest. */
  async stop(): Promise<void> {
    clearInterval(this.#timer);
    await this.#client.ask('memory');
    writeFileSync(this.#plan.versionsPath, JSON.stringify(this.#versions));
  }

  #step(): void {
    const dueMs = performance.now() - this.#startedAtMs;
    const due = (dueMs / 1000) * this.#plan.operationsPerSec;
    for (; this.#issued < due; this.#issued += 1) {
      // Requests beyond the limit are skipped, so that no burst follows a pause.
      if (this.#client.outstanding < OUTSTANDING_MAX) this.#issue();
    }
  }

  #issue(): void {
    const index = this.#random() % RECORDS;
    const key = `record-${index}`;
    if (this.#random() % 1000 < this.#plan.writeShare * 1000) {
      const version = (this.#versions[index] ?? 0) + 1;
      this.#versions[index] = version;
      const reply = this.#client.ask('put', key, this.#values.record(index, version));
      this.#settle(reply, (isRight) => !isRight.isFull, `put ${key}`);
    } else {
      // Requests are answered in order, so the reply must hold the version last sent.
      const wanted = this.#values.record(index, this.#versions[index] ?? 0);
      const reply = this.#client.ask('get', key);
      this.#settle(reply, ({ value }) => value?.equals(wanted) === true, `get ${key}`);
    }
  }

  #settle(reply: Promise<GuestReply>, isRight: (reply: GuestReply) => boolean, what: string): void {
    reply.then(
      (reply) => {
        const nowMs = performance.now();
        this.#longestGapMs = Math.max(this.#longestGapMs, nowMs - this.#lastAtMs);
        this.#lastAtMs = nowMs;
        this.#operations += 1;
        if (!isRight(reply)) this.#fault ??= `${what} was answered wrongly`;
      },
      (error: Error) => {
        this.#fault ??= `${what}: ${error.message}`;
      },
    );
  }
}

let client: GuestClient | null = null;
let load: Load | null = null;

async function executeCommand(command: LoadCommand): Promise<LoadMessage> {
  switch (command.type) {
    case 'fill':
      client ??= await GuestClient.connect(command.at, BOOT_WITHIN_MS);
      return await fill(client, command);
    case 'load':
      client ??= await GuestClient.connect(command.at, BOOT_WITHIN_MS);
      load = new Load(client, command);
      return { type: 'loading' };
    case 'mark':
      load?.mark();
      return { type: 'marked' };
    case 'report':
      return {
        type: 'report',
        operations: 0,
        longestGapMs: 0,
        fault: 'no load',
        ...load?.report(),
      };
    case 'end':
      await load?.stop();
      client?.close();
      return { type: 'ended' };
  }
}

process.on('message', (command: LoadCommand) => {
  executeCommand(command)
    .catch((error: Error): LoadMessage => ({ type: 'failed', error: error.message }))
    .then((reply) => {
      process.send?.(reply, () => {
        if (reply.type === 'ended' || reply.type === 'failed') process.exit();
      });
    });
});
process.on('disconnect', () => process.exit());
