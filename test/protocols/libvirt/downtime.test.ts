/** A domain's downtime on a slow link, in virtual time: the real rounds and ladder against a model of QEMU. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RoundReport } from '../../../src/ports/hypervisor.ts';
import { DomainSource, type DomainSourceTag } from '../../../src/protocols/libvirt/source.ts';
import { ConvergenceLadder } from '../../../src/protocols/migration/ladder.ts';
import { UNLIMITED_DOWNTIME_MS } from '../../../src/protocols/vmm/settings.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';

const LIMIT_MS = 300;
const SWITCHOVER_ACK = Uint8Array.of(0, 7, 0, 0);
const BUFFERED_PAGES_MAX = 2560;
const QEMU_PAGES_PER_MS = 250;
/** Unused memory takes no time on the wire. */
const ZERO_PAGES = 100_000;

interface Scene {
  readonly linkPagesPerSec: number;
  readonly usedPages: number;
  /** The guest's write rate, as a share of the link's rate. It cycles through half of its pages. */
  readonly load: number;
  readonly isAckLeaked?: boolean;
}

/** QEMU, its guest, and the pages on their way. */
class Stream {
  isAcknowledged: boolean;
  isLimitLifted = false;
  isDraining = false;
  guestSpeed = 1;
  pausedAtMs: number | null = null;
  bufferedPages = 0;
  readonly #scene: Scene;
  #passes = 1;
  #sentPages = 0;
  #leftPages: number;
  #writtenPages = 0;

  constructor(scene: Scene) {
    this.#scene = scene;
    this.#leftPages = scene.usedPages;
    this.isAcknowledged = scene.isAckLeaked ?? false;
  }

  get isDelivered(): boolean {
    return this.pausedAtMs !== null && this.#leftPages + this.bufferedPages === 0;
  }

  get counters(): object {
    const remaining = this.#leftPages * PAGE_BYTES;
    const [normal, duplicate] = [this.#sentPages, ZERO_PAGES];
    return { ram: { normal, duplicate, remaining, 'dirty-sync-count': this.#passes } };
  }

  passMillisecond(nowMs: number): void {
    const linkPages = this.#scene.linkPagesPerSec / 1000;
    this.bufferedPages = Math.max(0, this.bufferedPages - linkPages);
    if (this.pausedAtMs === null)
      this.#writtenPages += this.#scene.load * linkPages * this.guestSpeed;
    if (this.isDraining) return;
    const room = Math.floor(BUFFERED_PAGES_MAX - this.bufferedPages);
    const pages = Math.min(this.#leftPages, QEMU_PAGES_PER_MS, room);
    this.#leftPages -= pages;
    this.#sentPages += pages;
    this.bufferedPages += pages;
    if (this.pausedAtMs !== null || (this.#leftPages > 0 && !this.isLimitLifted)) return;
    this.#beginPass();
    if (this.isAcknowledged && (this.isLimitLifted || this.#leftPages === 0))
      this.pausedAtMs = nowMs;
  }

  #beginPass(): void {
    this.#leftPages += Math.min(Math.floor(this.#writtenPages), this.#scene.usedPages / 2);
    this.#writtenPages %= 1;
    this.#passes += 1;
  }
}

type Input = Parameters<DomainSource['step']>[0];

class Migration {
  readonly #stream: Stream;
  readonly #source = new DomainSource('web', LIMIT_MS, []);
  readonly #ladder = new ConvergenceLadder({
    maxDowntimeMs: LIMIT_MS,
    maxDowntimeCeilingMs: LIMIT_MS,
    throttlePercentMax: 99,
  });
  readonly #inputs: object[] = [{ type: 'round' }, { type: 'returned', bytes: SWITCHOVER_ACK }];
  readonly #dueMsByTimer = new Map<DomainSourceTag, number>();
  #nowMs = 0;
  #rounds = 0;

  constructor(scene: Scene) {
    this.#stream = new Stream(scene);
  }

  /** Returns the downtime. */
  run(): number {
    const stream = this.#stream;
    for (; !stream.isDelivered; this.#nowMs += 1) {
      assert.ok(this.#nowMs < 600_000, 'it ends');
      stream.passMillisecond(this.#nowMs);
      if (stream.isDraining && stream.bufferedPages === 0) {
        stream.isDraining = false;
        this.#inputs.push({ type: 'drained' });
      }
      for (const [tag, dueMs] of this.#dueMsByTimer)
        if (dueMs === this.#nowMs) this.#inputs.push({ type: 'timer', tag });
      for (let input = this.#inputs.shift(); input; input = this.#inputs.shift()) this.#step(input);
    }
    return this.#nowMs - (stream.pausedAtMs ?? 0);
  }

  #step(input: object): void {
    const stream = this.#stream;
    const nowUs = this.#nowMs * 1000;
    const answer = (tag: DomainSourceTag, value?: unknown) =>
      this.#inputs.push({ type: 'answer', tag, outcome: succeeded(value) });
    for (const effect of this.#source.step({ ...input, nowUs } as Input)) {
      if (effect.type === 'setTimer')
        this.#dueMsByTimer.set(effect.tag, this.#nowMs + effect.afterMs);
      if (effect.type === 'readState') {
        const isPaused = stream.pausedAtMs !== null;
        answer(effect.tag, isPaused ? { pausedBy: 'migration' } : { state: 'running' });
      }
      if (effect.type === 'recordRunning') answer(effect.tag);
      if (effect.type === 'execute') {
        stream.isLimitLifted ||= effect.args['downtime-limit'] === UNLIMITED_DOWNTIME_MS;
        answer(effect.tag, stream.counters);
      }
      if (effect.type === 'writeReturn') stream.isAcknowledged = true;
      if (effect.type === 'drain') stream.isDraining = true;
      if (effect.type === 'readToEnd') stream.isDraining = false;
      if (effect.type === 'measure') {
        const undeliveredBytes = Math.ceil(stream.bufferedPages) * PAGE_BYTES;
        this.#inputs.push({ type: 'measured', measurement: { nowUs, undeliveredBytes } });
      }
      if (effect.type === 'done' && effect.outcome.ok && effect.outcome.value)
        this.#decide(effect.outcome.value);
    }
  }

  #decide(report: RoundReport): void {
    this.#rounds += 1;
    const dataBytes = (report.sentPages - (this.#rounds === 1 ? ZERO_PAGES : 0)) * PAGE_BYTES;
    let decision = this.#ladder.decideAfterRound({
      ...report,
      round: this.#rounds,
      sentBytes: report.sentPages * PAGE_BYTES,
      dataBytes,
      wireBytes: dataBytes,
      dirtyBytesPerSec: 0,
      maxBytesPerSec: 0,
    });
    while (decision.action === 'help') {
      const refusal = failed<void>(new DwcpError('ERR_DWCP_UNSUPPORTED', 'not here'));
      const outcome = decision.help.type === 'throttle' ? succeeded(undefined) : refusal;
      const { next } = this.#ladder.onConvergenceMeasureDone(outcome);
      decision = next ?? { action: 'round', reason: '' };
    }
    assert.notEqual(decision.action, 'abort', decision.reason);
    this.#stream.guestSpeed = this.#ladder.throttle.speed;
    this.#inputs.push({ type: decision.action });
  }
}

test('the downtime of a domain stays within its limit, however slow the link and busy the guest', () => {
  for (const linkPagesPerSec of [128, 1_500, 30_000])
    for (const usedPages of [400, 6_000])
      for (const load of [0, 0.005, 0.05, 0.5, 3]) {
        const scene = { linkPagesPerSec, usedPages, load };
        const downtimeMs = new Migration(scene).run();
        assert.ok(downtimeMs <= LIMIT_MS * 1.1, `${downtimeMs} ms for ${JSON.stringify(scene)}`);
      }
});

test('a QEMU that gets its acknowledgement at once pauses the VM with a full buffer', () => {
  const scene = { linkPagesPerSec: 128, usedPages: 6_000, load: 0, isAckLeaked: true };
  assert.ok(new Migration(scene).run() > 10_000);
});
