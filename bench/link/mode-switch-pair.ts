/** Two processes with a link between them, and pages that move while its mode is changed. */
import { type ChildProcess, spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import type { ModeRules } from '../../src/actors/link/options.ts';
import type { LinkModeStatus } from '../../src/actors/link/reports.ts';
import type { LinkMode, LinkModeChange } from '../../src/api.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import type { Wan } from '../../src/lab/wan/wan.ts';
import type { BulkLinkCounters } from '../../src/ports/transport.ts';
import { assert } from '../../src/util/assert.ts';
import type { ModeEndOrder, ModeEndPlan, ModeEndReport } from './mode-switch-end.ts';

export interface PairSettings {
  readonly streams: number;
  readonly mode: LinkMode | 'auto';
  readonly rules: ModeRules;
  readonly regionBytes: number;
  readonly wan: Wan | null;
}

export interface SwitchSample {
  readonly to: LinkMode;
  readonly appliedMs: number;
  /** The time until every stream had sent a chunk with the new settings. Null on timeout. */
  readonly effectiveMs: number | null;
  /** The receiver's stall. Null when the receiver reported none. */
  readonly stallMs: number | null;
}

type Finished = ModeEndReport & { type: 'finished' };

const END = fileURLToPath(new URL('./mode-switch-end.js', import.meta.url));
export const WITHIN_MS = 60_000;
/** A link tracks a change for 10 s, so this wait is slightly longer. */
export const EFFECTIVE_WITHIN_MS = 12_000;

export class ModePair {
  readonly #settings: PairSettings;
  readonly #a: EndProcess;
  readonly #b: EndProcess;
  #sent: BulkLinkCounters | null = null;

  private constructor(settings: PairSettings, a: EndProcess, b: EndProcess) {
    this.#settings = settings;
    this.#a = a;
    this.#b = b;
  }

  /** Resolves once pages are flowing. */
  static async start(settings: PairSettings): Promise<ModePair> {
    const authority = await createAuthority();
    const { wan, streams, mode, rules, regionBytes } = settings;
    const host = (id: 'a' | 'b'): string => wan?.addresses[id] ?? '127.0.0.1';
    const common = { streams, mode, rules, regionBytes };
    const plan = async (id: 'a' | 'b', peer: 'a' | 'b', port: number): Promise<ModeEndPlan> => ({
      ...common,
      id,
      identity: await issueNodeIdentity(authority, id),
      listen: { host: host(id), port: 0 },
      peer: { id: peer, address: { host: host(peer), port } },
    });
    const b = new EndProcess(await plan('b', 'a', 1), wan?.enter.b ?? []);
    try {
      const { port } = await b.next('listening');
      const a = new EndProcess(await plan('a', 'b', port), wan?.enter.a ?? []);
      await a.next('flowing').catch((error: unknown) => {
        a.kill();
        throw error;
      });
      return new ModePair(settings, a, b);
    } catch (error) {
      b.kill();
      throw error;
    }
  }

  /** Runs `work`, fails unless every byte arrived once, and ends both processes. */
  async verifyAfter(work: () => Promise<void>): Promise<void> {
    const kill = (): void => {
      this.#a.kill();
      this.#b.kill();
    };
    await withCleanUp(kill, async () => {
      await work();
      this.#a.order({ type: 'finish' });
      const sent = await this.#a.next('finished');
      this.#b.order({ type: 'finish' });
      this.#compare(sent, await this.#b.next('finished'));
    });
  }

  /** Resolves once both sides have agreed and reported their timings, or {@link EFFECTIVE_WITHIN_MS} has passed. */
  async force(to: LinkMode): Promise<SwitchSample> {
    this.#a.order({ type: 'force', policy: to });
    const here = (status: LinkModeStatus): boolean =>
      status.change?.to === to && status.change.outcome === 'agreed';
    const hasTargetMode = (status: LinkModeStatus): boolean => status.change?.to === to;
    await this.#a.mode(here);
    await this.#b.mode(hasTargetMode);
    await Promise.all([
      this.#a.settled((status) => here(status) && status.change?.effectiveMs != null),
      this.#b.settled((status) => hasTargetMode(status) && status.change?.stallMs != null),
    ]);
    const { appliedMs = 0, effectiveMs = null } = (await this.#a.mode(here)).change ?? {};
    const { stallMs = null } = (await this.#b.mode(hasTargetMode)).change ?? {};
    return { to, appliedMs, effectiveMs, stallMs };
  }

  /**
   * The first mode change that the link made automatically, or null if there was none within {@link
   * WITHIN_MS}.
   */
  async changed(): Promise<LinkModeChange | null> {
    const isChangeAgreed = ({ change }: LinkModeStatus): boolean => change?.outcome === 'agreed';
    if (!(await this.#a.settled(isChangeAgreed, WITHIN_MS))) return null;
    return (await this.#a.mode(isChangeAgreed)).change;
  }

  /** The counters of the sender's link, available after {@link verifyAfter}. */
  get sent(): BulkLinkCounters {
    assert(this.#sent !== null, 'the sender has finished');
    return this.#sent;
  }

  #compare(sent: Finished, received: Finished): void {
    this.#sent = sent.counters;
    assert(sent.digest === received.digest, 'source and destination memory differ');
    const wanted = sent.passes * this.#settings.regionBytes;
    assert(sent.bytes === wanted, `${sent.bytes} bytes were acknowledged of ${wanted}`);
    assert(received.bytes === wanted, `${received.bytes} bytes were received of ${wanted}`);
  }
}

class EndProcess {
  readonly #child: ChildProcess;
  readonly #reports: ModeEndReport[] = [];
  #status: LinkModeStatus | null = null;
  #onReport: () => void = () => {};
  #ended: string | null = null;

  constructor(plan: ModeEndPlan, enter: readonly string[]) {
    const [first = '', ...rest] = [...enter, process.execPath, END, JSON.stringify(plan)];
    this.#child = spawn(first, rest, { stdio: ['ignore', 2, 2, 'ipc'] });
    this.#child.on('message', (report: ModeEndReport) => {
      if (report.type === 'mode') this.#status = report.status;
      else this.#reports.push(report);
      this.#onReport();
    });
    this.#child.on('exit', (code) => {
      this.#ended = `end ${plan.id} of the link exited with ${code}`;
      this.#onReport();
    });
  }

  order(order: ModeEndOrder): void {
    this.#child.send(order);
  }

  kill(): void {
    this.#child.kill('SIGKILL');
  }

  next<T extends ModeEndReport['type']>(type: T): Promise<ModeEndReport & { type: T }> {
    return this.#until(() => {
      const index = this.#reports.findIndex((report) => report.type === type);
      if (index < 0) return null;
      return this.#reports.splice(index, 1)[0] as ModeEndReport & { type: T };
    }, type);
  }

  /** False when `isRight` does not hold within `withinMs`. */
  async settled(
    isRight: (status: LinkModeStatus) => boolean,
    withinMs: number = EFFECTIVE_WITHIN_MS,
  ): Promise<boolean> {
    try {
      await this.mode(isRight, withinMs);
      return true;
    } catch (error) {
      if (this.#ended !== null) throw error;
      return false;
    }
  }

  mode(
    isRight: (status: LinkModeStatus) => boolean,
    withinMs: number = WITHIN_MS,
  ): Promise<LinkModeStatus> {
    const poll = (): LinkModeStatus | null =>
      this.#status !== null && isRight(this.#status) ? this.#status : null;
    return this.#until(poll, 'mode', withinMs);
  }

  #until<T>(poll: () => T | null, what: string, withinMs: number = WITHIN_MS): Promise<T> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        reject(new Error(`no ${what} in time; last: ${JSON.stringify(this.#status)}`));
      }, withinMs);
      this.#onReport = () => {
        const found = poll();
        if (found === null && this.#ended === null) return;
        clearTimeout(timer);
        this.#onReport = () => {};
        if (found !== null) resolve(found);
        else reject(new Error(this.#ended ?? ''));
      };
      this.#onReport();
    });
  }
}
