/** Two processes with a link between them, and pages that move while its mode is changed. */
import type { LinkMode, LinkModeChange } from '../../src/api.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import type { Wan } from '../../src/lab/wan/wan.ts';
import type { BulkLinkCounters } from '../../src/ports/transport.ts';
import { assert } from '../../src/util/assert.ts';
import { Child } from '../child.ts';
import { until } from '../until.ts';
import type { ModeEnd, ModeEndPlan } from './mode-switch-end.ts';

export interface PairSettings extends Omit<ModeEndPlan, 'identity' | 'host'> {
  readonly wan: Wan | null;
}

export type ModePair = Readonly<Record<'a' | 'b', Child<ModeEnd>>>;

export interface SwitchSample {
  readonly to: LinkMode;
  readonly appliedMs: number;
  /** The time until every stream had sent a chunk with the new settings. Null on timeout. */
  readonly effectiveMs: number | null;
  /** The receiver's stall. Null when the receiver reported none. */
  readonly stallMs: number | null;
}

const END = new URL('./mode-switch-end.js', import.meta.url);
export const WITHIN_MS = 60_000;
/** A link tracks a change for 10 s, so this wait is slightly longer. */
export const EFFECTIVE_WITHIN_MS = 12_000;

/** Runs `work` while pages flow, and fails unless every byte arrived once. Resolves with the sender's counters. */
export async function withModePair(
  { wan, ...settings }: PairSettings,
  work: (pair: ModePair) => Promise<void>,
): Promise<BulkLinkCounters> {
  const authority = await createAuthority();
  const start = async (id: 'a' | 'b'): Promise<Child<ModeEnd>> => {
    const identity = await issueNodeIdentity(authority, id);
    const plan: ModeEndPlan = { ...settings, identity, host: wan?.addresses[id] ?? '127.0.0.1' };
    return new Child(END, plan, wan?.enter[id]);
  };
  const [a, b] = [await start('a'), await start('b')];
  const kill = async (): Promise<void> => void (await Promise.all([a.kill(), b.kill()]));
  return withCleanUp(kill, async () => {
    // Only a dials, so b needs no real address of it.
    await a.call('link', await b.call('link', { host: wan?.addresses.a ?? '127.0.0.1', port: 1 }));
    await b.call('beginTransfer');
    await a.call('beginTransfer');
    await work({ a, b });
    const [sent, received] = [await a.call('finish'), await b.call('finish')];
    assert(sent.digest === received.digest, 'source and destination memory differ');
    const wanted = sent.passes * settings.regionBytes;
    assert(sent.bytes === wanted, `${sent.bytes} bytes were acknowledged of ${wanted}`);
    assert(received.bytes === wanted, `${received.bytes} bytes were received of ${wanted}`);
    return sent.counters;
  });
}

/** Resolves once both sides have agreed and reported their timings, or {@link EFFECTIVE_WITHIN_MS} has passed. */
export async function forceMode({ a, b }: ModePair, to: LinkMode): Promise<SwitchSample> {
  await a.call('force', to);
  const isAgreed = (change: LinkModeChange) => change.to === to && change.outcome === 'agreed';
  const agreed = await awaitChange(a, isAgreed, WITHIN_MS);
  const followed = await awaitChange(b, (change) => change.to === to, WITHIN_MS);
  assert(agreed !== null && followed !== null, `both ends change to ${to}`);
  const [effective, stalled] = await Promise.all([
    awaitChange(a, ({ effectiveMs }) => effectiveMs !== null, EFFECTIVE_WITHIN_MS),
    awaitChange(b, ({ stallMs }) => stallMs !== null, EFFECTIVE_WITHIN_MS),
  ]);
  const [effectiveMs, stallMs] = [effective?.effectiveMs ?? null, stalled?.stallMs ?? null];
  return { to, appliedMs: agreed.appliedMs, effectiveMs, stallMs };
}

/** The end's latest change of mode, as soon as it is the right one. Null if it is not in time. */
export async function awaitChange(
  end: Child<ModeEnd>,
  isRight: (change: LinkModeChange) => boolean,
  withinMs: number,
): Promise<LinkModeChange | null> {
  const poll = async (): Promise<LinkModeChange | false> => {
    const change = await end.call('lastChange');
    return change !== null && isRight(change) && change;
  };
  return until(poll, 'a change of mode', { withinMs }).catch((error) =>
    error.code === 'ERR_DWCP_TIMEOUT' ? null : Promise.reject(error),
  );
}
