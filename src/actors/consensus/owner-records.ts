/**
 * A host's records of its place in the group: the founders, whether the host joined later and has a
 * seat, and the present life of its data directory.
 */
import type { Random } from '../../ports/random.ts';
import type { Storage, StoredRecord } from '../../ports/storage.ts';
import { UPGRADED_MARK } from '../../protocols/ownership/types.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';

/** One start of the agent; see `begin` in `protocols/ownership/types.ts`. */
export interface OwnerLife {
  readonly life: number;
  readonly nonce: string;
}

export interface OwnerPlace {
  /** Null from a host that has not heard of its group yet. */
  readonly founders: readonly string[] | null;
  /** A founder, or the log has it as a host of the group. */
  readonly isJoined: boolean;
  /** The seat of a host that got its vote later. The replica's log is kept under its number. */
  readonly seat: OwnerSeat | null;
}

export interface OwnerSeat {
  /** The seat holds in this era only; absent: the first. */
  readonly era?: number;
  readonly number: number;
  /** Whose the other numbers were when it got its own: the log that says so may still be on its way. */
  readonly hosts: readonly { readonly host: string; readonly number: number }[];
}

const FOUNDERS_KEY = 'owner/founders';
const JOINED_KEY = 'owner/joined';
const SEAT_KEY = 'owner/seat';
const DISMISSED_KEY = 'owner/dismissed';
const LIFE_KEY = 'owner/life';
const NONCE_BYTES = 16;

export interface OwnerRecordsOptions {
  readonly storage: Storage;
  readonly random: Random;
  readonly host: string;
  /** The sorted founders of a new group, unless this host remembers a group; null joins a group. */
  readonly voters: readonly string[] | null;
}

/** Begins the next life, durably; refuses one of a host that was dismissed. */
export function beginLife(
  options: OwnerRecordsOptions,
  done: Completion<OwnerLife & OwnerPlace>,
): void {
  const { storage, random, host, voters } = options;
  storage.list('owner/', (listed) => {
    if (!listed.ok) return done(listed);
    const remembered = read(listed.value);
    if (!remembered.ok) return done(remembered);
    const { life, isDismissed, ...place } = remembered.value;
    if (isDismissed) return done(failed(dismissed(host)));
    if (place.founders === null && voters !== null) {
      return keepFounders(storage, voters, (kept) => {
        if (kept.ok) beginLife(options, done);
        else done(kept);
      });
    }
    const isJoined = place.isJoined || place.founders?.includes(host) === true;
    const nonce = UPGRADED_MARK + hex(random.bytes(NONCE_BYTES)).slice(UPGRADED_MARK.length);
    const next = { life: life + 1, nonce };
    keepLife(storage, next, (kept) => {
      done(kept.ok ? succeeded({ ...next, ...place, isJoined }) : kept);
    });
  });
}

/**
 * A life that the log refused did not take place: otherwise a copy that is started often enough
 * would count past the original.
 */
export function takeBackLife(
  storage: Storage,
  { life, nonce }: OwnerLife,
  done: Completion<void>,
): void {
  keepLife(storage, { life: life - 1, nonce }, done);
}

export function keepFounders(
  storage: Storage,
  voters: readonly string[],
  done: Completion<void>,
): void {
  storage.put(FOUNDERS_KEY, encode({ voters }), done);
}

export function keepJoined(storage: Storage, done: Completion<void>): void {
  storage.put(JOINED_KEY, encode({}), done);
}

export function keepSeat(storage: Storage, seat: OwnerSeat, done: Completion<void>): void {
  storage.put(SEAT_KEY, encode(seat), done);
}

export function keepDismissed(storage: Storage, done: Completion<void>): void {
  storage.put(DISMISSED_KEY, encode({}), done);
}

function keepLife(storage: Storage, { life, nonce }: OwnerLife, done: Completion<void>): void {
  storage.put(LIFE_KEY, encode({ life, nonce }), done);
}

interface Remembered extends OwnerPlace {
  readonly life: number;
  readonly isDismissed: boolean;
}

function read(records: readonly StoredRecord[]): Outcome<Remembered> {
  const fieldsOf = (wanted: string): Readonly<Record<string, unknown>> | null => {
    const record = records.find(({ key }) => key === wanted);
    return record === undefined ? null : decode(record);
  };
  try {
    const founders = fieldsOf(FOUNDERS_KEY)?.['voters'] ?? null;
    const life = fieldsOf(LIFE_KEY)?.['life'] ?? 0;
    const seat = fieldsOf(SEAT_KEY);
    if (founders !== null && !isNames(founders)) throw damaged(FOUNDERS_KEY);
    if (!Number.isSafeInteger(life) || Number(life) < 0) throw damaged(LIFE_KEY);
    if (seat !== null && !isSeat(seat)) throw damaged(SEAT_KEY);
    const isJoined = fieldsOf(JOINED_KEY) !== null;
    const isDismissed = fieldsOf(DISMISSED_KEY) !== null;
    return succeeded({ founders, life: Number(life), seat, isJoined, isDismissed });
  } catch (error) {
    if (error instanceof DwcpError) return failed(error);
    throw error;
  }
}

function isSeat(fields: object): fields is OwnerSeat {
  const { number, hosts } = fields as Partial<OwnerSeat>;
  const isNumbered = (each: OwnerSeat['hosts'][number]): boolean =>
    typeof each?.host === 'string' && Number.isSafeInteger(each.number);
  return Number.isSafeInteger(number) && Array.isArray(hosts) && hosts.every(isNumbered);
}

function decode({ key, value }: StoredRecord): Readonly<Record<string, unknown>> {
  let fields: unknown;
  try {
    fields = JSON.parse(new TextDecoder().decode(value));
  } catch {
    throw damaged(key);
  }
  if (typeof fields !== 'object' || fields === null) throw damaged(key);
  return fields as Readonly<Record<string, unknown>>;
}

function encode(fields: object): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(fields));
}

function isNames(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((name) => typeof name === 'string');
}

function damaged(key: string): DwcpError {
  return new DwcpError('ERR_DWCP_CORRUPT', `the record "${key}" cannot be read`, {
    hint: 'It was written by another version or by hand; nothing starts over it.',
  });
}

export function dismissed(host: string): DwcpError {
  return new DwcpError('ERR_DWCP_CONFIG', `"${host}" was removed from its group`, {
    hint: 'To let it join again, start it with an empty data directory. What it remembers is of no use any more.',
  });
}

function hex(bytes: Uint8Array): string {
  return [...bytes].map((byte) => byte.toString(16).padStart(2, '0')).join('');
}
