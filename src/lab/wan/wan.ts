/**
 * A WAN on this machine: two network namespaces, `a` and `b`, joined by the link emulator in `link/`. The WAN ends with
 * this process, even after a crash, and kills every process left in its namespaces.
 */

import { type ChildProcessByStdio, spawn } from 'node:child_process';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
import { z } from 'zod';
import { checkout } from '../../util/checkout.ts';
import { DwcpError } from '../../util/errors.ts';
import type { Parsed } from '../../util/input/json.ts';
import { withCleanUp } from '../interruption.ts';
import { PROFILES, type WanProfile, type WanShape } from './profiles.ts';

export type WanSide = 'a' | 'b';
export type WanDirection = 'ab' | 'ba';

export interface WanOptions {
  readonly profile: WanProfile | WanShape;
  /** The same seed loses the same packets of the same traffic. */
  readonly seed?: number;
}

export interface Wan {
  readonly shape: WanShape;
  /** Names of the namespaces, for `ip netns` and `ip -n`. */
  readonly a: string;
  readonly b: string;
  readonly addresses: Readonly<Record<WanSide, string>>;
  /** A command prefix that runs the command on that host. */
  readonly enter: Readonly<Record<WanSide, readonly string[]>>;
  /** True when the link has real-time priority. Otherwise a busy machine delays packets. */
  readonly realtime: boolean;
  /** Changes the link at once. Without `direction`, changes both directions. */
  set(change: Partial<WanShape>, direction?: WanDirection): Promise<void>;
  stats(): Promise<WanStats>;
  /** Removes the namespaces, their devices and every process in them. */
  stop(): Promise<void>;
}

/** The counters of one direction since the link started. */
export type WanDirectionStats = Parsed<typeof directionStatsSchema>;

export interface WanStats {
  readonly ab: WanDirectionStats;
  readonly ba: WanDirectionStats;
  /** The CPU time of the link's process, system time included. */
  readonly cpuSeconds: number;
}

const countSchema = z.number().int().nonnegative();

const directionStatsSchema = z.object({
  packets: countSchema,
  bytes: countSchema,
  deliveredPackets: countSchema,
  deliveredBytes: countSchema,
  /** Random losses, and the number of runs of consecutive losses. */
  lostPackets: countSchema,
  lostRuns: countSchema,
  queueDrops: countSchema,
  cutDrops: countSchema,
  /**
   * These three counters should stay 0: they count drops by the emulator or a kernel that the shape did not ask for.
   */
  overruns: countSchema,
  refused: countSchema,
  deviceDrops: countSchema,
  largestPacketBytes: countSchema,
  queueBytes: countSchema,
  queueBytesMax: countSchema,
  /** The delivery delay beyond the due time, over all delivered packets. */
  lateUsSum: countSchema,
  lateUsMax: countSchema,
});

const hostSchema = z.object({ namespace: z.string(), address: z.string() });

const emulatorMessageSchema = z.discriminatedUnion('type', [
  z.object({ type: z.literal('ready'), a: hostSchema, b: hostSchema, realtime: z.boolean() }),
  z.object({ type: z.literal('ok') }),
  z.object({
    type: z.literal('stats'),
    ab: directionStatsSchema,
    ba: directionStatsSchema,
    cpuSeconds: z.number(),
  }),
  z.object({ type: z.literal('error'), message: z.string() }),
]);

type EmulatorMessage = z.infer<typeof emulatorMessageSchema>;

const LINK_EMULATOR_PATH = join(checkout, 'build/lab/wan-link');
const PREREQUISITES_HINT =
  'A link needs root, network namespaces, /dev/net/tun, and "npm run build" in a checkout.';

export async function startWan({ profile, seed = 1 }: WanOptions): Promise<Wan> {
  const shape = typeof profile === 'string' ? PROFILES[profile] : profile;
  const program = new LinkEmulatorProcess([`seed=${seed}`, ...shapeArguments(shape)]);
  const ready = await program.next();
  if (ready.type !== 'ready') throw unexpectedReplyError(ready);
  const ask = async (command: string): Promise<EmulatorMessage> => {
    const reply = await program.ask(command);
    if (reply.type === 'error') throw new DwcpError('ERR_DWCP_USAGE', reply.message);
    return reply;
  };
  const nsenterPrefix = (name: string): string[] => ['nsenter', `--net=/run/netns/${name}`, '--'];
  return {
    shape,
    a: ready.a.namespace,
    b: ready.b.namespace,
    addresses: { a: ready.a.address, b: ready.b.address },
    enter: { a: nsenterPrefix(ready.a.namespace), b: nsenterPrefix(ready.b.namespace) },
    realtime: ready.realtime,
    set: async (change, direction) => {
      await ask(
        ['set', ...(direction === undefined ? [] : [direction]), ...shapeArguments(change)].join(
          ' ',
        ),
      );
    },
    stats: async () => {
      const reply = await ask('stats');
      if (reply.type !== 'stats') throw unexpectedReplyError(reply);
      return { ab: reply.ab, ba: reply.ba, cpuSeconds: reply.cpuSeconds };
    },
    stop: () => program.stop(),
  };
}

/** Runs `work` on a WAN, and stops the WAN afterwards, even on a signal. */
export async function withWan<T>(options: WanOptions, work: (wan: Wan) => Promise<T>): Promise<T> {
  const wan = await startWan(options);
  return await withCleanUp(
    () => wan.stop(),
    () => work(wan),
  );
}

function shapeArguments(shape: Partial<WanShape>): string[] {
  return Object.entries(shape).map(([key, value]) => `${key}=${Number(value)}`);
}

function unexpectedReplyError(reply: EmulatorMessage): DwcpError {
  const message = reply.type === 'error' ? reply.message : `unexpected answer "${reply.type}"`;
  return new DwcpError('ERR_DWCP_PROTOCOL', `wan-link: ${message}`);
}

interface ReplyWaiter {
  readonly resolve: (reply: EmulatorMessage) => void;
  readonly reject: (error: DwcpError) => void;
}

/** The program answers each command with one line, in order. */
class LinkEmulatorProcess {
  readonly #process: ChildProcessByStdio<Writable, Readable, Readable>;
  readonly #replyWaiters: ReplyWaiter[] = [];
  readonly #whenExited: Promise<unknown>;
  #stderrText = '';
  #hasEnded = false;

  constructor(args: readonly string[]) {
    // The link is detached, so that Ctrl-C reaches only this process, which then stops the link
    // cleanly.
    this.#process = spawn(LINK_EMULATOR_PATH, args, {
      stdio: ['pipe', 'pipe', 'pipe'],
      detached: true,
    });
    this.#process.stderr.setEncoding('utf8').on('data', (text: string) => {
      this.#stderrText = (this.#stderrText + text).slice(-1000);
    });
    // A write fails when the link has exited. The `close` handler below rejects the waiters.
    this.#process.stdin.on('error', () => undefined);
    createInterface({ input: this.#process.stdout }).on('line', (line) => this.#answer(line));
    this.#whenExited = new Promise<void>((resolve) => {
      const end = (why: string): void => {
        this.#hasEnded = true;
        for (const waiter of this.#replyWaiters.splice(0)) waiter.reject(this.#exitError(why));
        resolve();
      };
      this.#process.once('error', (error) => end(error.message));
      this.#process.once('close', () => end('it ended'));
    });
  }

  ask(command: string): Promise<EmulatorMessage> {
    this.#process.stdin.write(`${command}\n`);
    return this.next();
  }

  next(): Promise<EmulatorMessage> {
    if (this.#hasEnded) return Promise.reject(this.#exitError('it ended'));
    return new Promise((resolve, reject) => this.#replyWaiters.push({ resolve, reject }));
  }

  async stop(): Promise<void> {
    this.#process.stdin.end();
    await this.#whenExited;
  }

  #answer(line: string): void {
    const waiter = this.#replyWaiters.shift();
    try {
      waiter?.resolve(emulatorMessageSchema.parse(JSON.parse(line)));
    } catch (cause) {
      waiter?.reject(new DwcpError('ERR_DWCP_PROTOCOL', `wan-link said: ${line}`, { cause }));
    }
  }

  #exitError(why: string): DwcpError {
    const reply = this.#stderrText.trim();
    return new DwcpError('ERR_DWCP_UNSUPPORTED', reply || `wan-link: ${why}`, {
      hint: PREREQUISITES_HINT,
    });
  }
}
