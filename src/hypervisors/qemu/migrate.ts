/** QMP's migration commands, as both ends use them. */
import { setTimeout as delay } from 'node:timers/promises';
import { DwcpError } from '../../util/errors.ts';
import type { Qmp } from './qmp.ts';
import { filtered, readSettings, setCapabilities } from './restore/settings.ts';

/** The result of `query-migrate`. Before the first migration it has no status. */
export interface MigrationInfo {
  readonly status?: string;
  readonly 'error-desc'?: string;
  /** Why QEMU would refuse to migrate. Present before the first migration too. */
  readonly 'blocked-reasons'?: readonly string[];
  readonly ram?: {
    readonly normal: number;
    readonly duplicate: number;
    readonly remaining: number;
    /** Bytes of RAM, excluding the blocks that `x-ignore-shared` skips. */
    readonly total: number;
    readonly 'dirty-pages-rate': number;
    readonly 'dirty-sync-count': number;
    readonly 'page-size': number;
  };
}

const OVER: ReadonlySet<string> = new Set(['none', 'completed', 'failed', 'cancelled']);
const CANCEL_WITHIN_MS = 10_000;
const POLL_MS = 10;
/** Five announcements, with growing pauses in milliseconds. */
const ANNOUNCE = { initial: 50, max: 550, rounds: 5, step: 100 };

/** The capabilities that a migration by dwcp may turn on. */
export const OWN_CAPABILITIES = [
  'return-path',
  'events',
  'late-block-activate',
  'pause-before-switchover',
  'x-ignore-shared',
  'postcopy-ram',
  'auto-converge',
  'switchover-ack',
] as const;

/** An operator's values of these parameters would change the stream or the time of the switchover. */
const NEUTRAL_PARAMETERS = { 'tls-creds': '', mode: 'normal', 'avail-switchover-bandwidth': 0 };

/** Every parameter that a migration by dwcp may set. Only these are restored. */
export const OWN_PARAMETERS: ReadonlySet<string> = new Set([
  ...Object.keys(NEUTRAL_PARAMETERS),
  ...['max-bandwidth', 'max-postcopy-bandwidth', 'downtime-limit', 'throttle-trigger-threshold'],
  ...['cpu-throttle-initial', 'cpu-throttle-increment', 'max-cpu-throttle'],
]);

interface SourceWishes {
  readonly byPages?: boolean;
  /** QEMU may slow the guest down once we ask for it. */
  readonly mayThrottle?: boolean;
  /** Disks go along: QEMU lets go of them when we say so, and not before. */
  readonly hasDisks?: boolean;
}

interface Wishes extends SourceWishes {
  /** The destination has the RAM in shared files already. The source calls `leaveSharedRamOut` instead. */
  readonly isDirect?: boolean;
  /** Post-copy changes the stream's format from the first byte, and only QEMU can parse that format. */
  readonly mayPostcopy?: boolean;
}

/** Sets every capability, because the operator may have set any. Save the operator's values first: see `Restorer`. */
export async function prepareMigration(
  qmp: Qmp,
  side: 'source' | 'destination',
  {
    byPages = false,
    mayThrottle = false,
    mayPostcopy = false,
    hasDisks = false,
    isDirect = false,
  }: Wishes = {},
): Promise<void> {
  const wanted: Record<(typeof OWN_CAPABILITIES)[number], boolean> = {
    'return-path': true,
    events: true,
    // The destination takes its disks only when it runs, so an abort leaves them to the source.
    'late-block-activate': side === 'destination',
    'pause-before-switchover': hasDisks,
    'x-ignore-shared': isDirect,
    'postcopy-ram': mayPostcopy,
    'auto-converge': mayThrottle,
    // QEMU 8.1 and later never stop the guest while this acknowledgement is missing, and dwcp never sends it. QEMU
    // ends the wait once dwcp stops the guest.
    'switchover-ack': byPages || hasDisks,
  };
  const found = await readSettings(qmp);
  const states: Readonly<Record<string, boolean | undefined>> = {
    ...wanted,
    // The operator's backup bitmaps may go along, but dwcp's own bitmaps of copied disks must not.
    'dirty-bitmaps': !hasDisks && found.capabilities['dirty-bitmaps'],
  };
  const names = Object.keys(found.capabilities);
  await setCapabilities(
    qmp,
    Object.fromEntries(names.map((name) => [name, states[name] ?? false])),
  );
  const isOther = (name: string, value: unknown) => (found.parameters[name] ?? value) !== value;
  const neutral = filtered<unknown>(NEUTRAL_PARAMETERS, isOther);
  if (Object.keys(neutral).length > 0) await qmp.ask('migrate-set-parameters', neutral);
}

/**
 * Leaves shared RAM out of the stream of a prepared source. This comes as late as possible, because a `savevm` would
 * leave the RAM out as well.
 */
export function leaveSharedRamOut(qmp: Qmp): Promise<void> {
  return setCapabilities(qmp, { 'x-ignore-shared': true, 'pause-before-switchover': true });
}

/** Tells the switches where the VM is. A VM without a network has nobody to tell, so the answer is ignored. */
export function announce(qmp: Qmp): void {
  qmp.execute('announce-self', ANNOUNCE, () => {});
}

/** From this machine version on, QEMU awaits the switchover ack only if a device asks or `AS_BEFORE` is set. */
const NEW_SWITCHOVER = [11, 1] as const;
const AS_BEFORE = 'migration.switchover-ack-legacy=on';

/**
 * True when QEMU lets dwcp decide when the guest stops. Only then may pages queue outside the stream. QEMU cannot see
 * that queue, and by itself would stop the guest too early.
 */
export async function awaitsSwitchover(
  qmp: Pick<Qmp, 'ask'>,
  machine: string,
  words: readonly string[],
): Promise<boolean> {
  if (!(await knows(qmp, 'switchover-ack'))) return false;
  const [, major = 0, minor = 0] = /-(\d+)\.(\d+)(?:-machine)?$/.exec(machine)?.map(Number) ?? [];
  const isNew =
    major > NEW_SWITCHOVER[0] || (major === NEW_SWITCHOVER[0] && minor >= NEW_SWITCHOVER[1]);
  return !isNew || words.includes(AS_BEFORE);
}

/**
 * Tunes QEMU's auto-converge to throttle by `percent`. For 0 the trigger is set to its maximum and the throttle to its
 * minimum of 1%. QEMU lifts the throttle when the migration ends.
 */
export async function throttleMigration(qmp: Qmp, percent: number): Promise<void> {
  await qmp.ask('migrate-set-parameters', {
    'throttle-trigger-threshold': percent === 0 ? 100 : 1,
    'cpu-throttle-initial': Math.max(1, percent),
    'cpu-throttle-increment': Math.max(1, percent),
    'max-cpu-throttle': Math.max(1, percent),
  });
}

/** Bytes a second that the guest writes, from pages that QEMU samples for one second. */
export async function measureDirtyRate(qmp: Qmp): Promise<number> {
  await qmp.ask('calc-dirty-rate', { 'calc-time': 1, 'sample-pages': 4096 });
  for (let looks = 0; looks < 50; looks += 1) {
    await delay(100);
    const said = await qmp.ask<{ status: string; 'dirty-rate'?: number }>('query-dirty-rate');
    if (said.status !== 'measured') continue;
    // QEMU samples no RAM below 128 MiB, and then says -1.
    const mibPerSec = said['dirty-rate'] ?? -1;
    if (mibPerSec < 0) break;
    return mibPerSec * 2 ** 20;
  }
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'QEMU does not tell how fast its guest writes');
}

/**
 * QEMU waits for its stream at `path`. With `outlivesStream` QEMU 9.1 and later stay when the stream breaks, and keep
 * the RAM that has arrived.
 */
export async function awaitStream(qmp: Qmp, path: string, outlivesStream: boolean): Promise<void> {
  const wait = (more = {}) => qmp.ask('migrate-incoming', { uri: `unix:${path}`, ...more });
  await (outlivesStream ? wait({ 'exit-on-error': false }).catch(() => wait()) : wait());
}

export function queryMigration(qmp: Qmp): Promise<MigrationInfo> {
  return qmp.ask<MigrationInfo>('query-migrate');
}

export function isOver(info: MigrationInfo): boolean {
  return OVER.has(info.status ?? 'none');
}

/** Resolves when no migration is under way any more: QEMU refuses to run a guest before that. */
export async function endMigration(qmp: Qmp): Promise<void> {
  const deadlineMs = performance.now() + CANCEL_WITHIN_MS;
  let isCancelled = false;
  for (let info = await queryMigration(qmp); !isOver(info); info = await queryMigration(qmp)) {
    if (!isCancelled) await qmp.ask('migrate_cancel');
    isCancelled = true;
    if (performance.now() > deadlineMs) {
      throw new DwcpError(
        'ERR_DWCP_TIMEOUT',
        `QEMU's migration is still "${info.status}" after it was cancelled`,
        { hint: 'The guest is not started while that lasts; look at it with query-migrate.' },
      );
    }
    await delay(POLL_MS);
  }
}

/**
 * Activates the disks of a guest that arrived paused, so that discs can be changed. QEMU before 10 lacks the command
 * and activates disks only on resume.
 */
export async function takeDisks(qmp: Qmp): Promise<void> {
  await qmp.ask('blockdev-set-active', { active: true }).catch(() => {});
}

export async function isRunning(qmp: Qmp): Promise<boolean> {
  return (await qmp.ask<{ readonly running: boolean }>('query-status')).running;
}

async function knows(qmp: Pick<Qmp, 'ask'>, capability: string): Promise<boolean> {
  const all = await qmp.ask<readonly { readonly capability: string }[]>(
    'query-migrate-capabilities',
  );
  return all.some((one) => one.capability === capability);
}
