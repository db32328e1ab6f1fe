/**
 * Reads the pipes to which guests write their heartbeats, and passes each beat to the judge. It
 * relies only on the guests' processes and the kernel, never on an agent.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { monotonicNs } from './beat.ts';
import { Judge } from './judge.ts';
import { makePipe, Pipe } from './pipe.ts';

export interface HeartbeatReader {
  readonly judge: Judge;
  /** The node whose directory the instance lives in; null when its process is not known. */
  nodeOf(instance: string): string | null;
  close(): void;
}

const POLL_INTERVAL_MS = 2;
const TICK = /^tick ([0-9a-f]{8})\r?$/;
const NODES = ['a', 'b', 'c'] as const;

/** The witness for memory guests. All write to one pipe, in atomic lines that carry a timestamp. */
export class MemoryHeartbeatReader implements HeartbeatReader {
  readonly judge: Judge = new Judge();
  readonly #pipe: Pipe;
  readonly #timer: NodeJS.Timeout;
  readonly #nodes = new Map<string, string>();

  constructor(pipePath: string) {
    makePipe(pipePath);
    this.#pipe = new Pipe(pipePath, true);
    this.#timer = setInterval(() => this.#poll(), POLL_INTERVAL_MS);
  }

  nodeOf(instance: string): string | null {
    return this.#nodes.get(instance) ?? null;
  }

  close(): void {
    clearInterval(this.#timer);
    this.#pipe.close();
  }

  #poll(): void {
    for (const line of this.#pipe.lines()) {
      const [pid = '', startNs = '', counter = '', nowNs = '0'] = line.split(' ');
      const instance = `${pid}@${startNs}`;
      const atNs = BigInt(nowNs);
      if (!this.#nodes.has(instance)) this.#recordNode(instance, pid);
      this.judge.recordBeat({
        instance,
        counter: Number(counter),
        earliestNs: atNs,
        latestNs: atNs,
      });
    }
  }

  /** Finds the instance's node from its control socket, which is in that node's data directory. */
  #recordNode(instance: string, pid: string): void {
    try {
      const args = readFileSync(`/proc/${pid}/cmdline`, 'utf8');
      const node = /\/([abc])\/data\//.exec(args)?.[1];
      if (node !== undefined) this.#nodes.set(instance, node);
    } catch {
      // The process has exited, so its node is no longer needed.
    }
  }
}

/**
 * The witness for QEMU guests. Each process's serial port is a separate pipe in its own directory.
 */
export class SerialHeartbeatReader implements HeartbeatReader {
  readonly judge: Judge = new Judge();
  readonly #directory: string;
  readonly #ports = new Map<string, { readonly pipe: Pipe; emptyNs: bigint }>();
  readonly #timer: NodeJS.Timeout;

  /** Covers the guests under `directory`, which has one data directory per node. */
  constructor(directory: string) {
    this.#directory = directory;
    this.#timer = setInterval(() => this.#poll(), POLL_INTERVAL_MS);
  }

  nodeOf(instance: string): string {
    return instance.split('/')[0] ?? '';
  }

  close(): void {
    clearInterval(this.#timer);
    for (const { pipe } of this.#ports.values()) pipe.close();
  }

  #poll(): void {
    const present = this.#find();
    for (const [instance, port] of this.#ports) {
      // Whatever the next poll finds was written after this poll began.
      const beganNs = monotonicNs();
      const lines = port.pipe.lines();
      const nowNs = monotonicNs();
      for (const line of lines) {
        const digits = TICK.exec(line)?.[1];
        // Skip a line that a migration split between two processes.
        if (digits === undefined) continue;
        const counter = Number.parseInt(digits, 16);
        this.judge.recordBeat({ instance, counter, earliestNs: port.emptyNs, latestNs: nowNs });
      }
      port.emptyNs = beganNs;
      if (present.has(instance)) continue;
      // The directory is removed when its process has exited, so no more beats will come.
      port.pipe.close();
      this.#ports.delete(instance);
    }
  }

  #find(): ReadonlySet<string> {
    const present = new Set<string>();
    for (const node of NODES) {
      for (const directory of listDirectories(join(this.#directory, node, 'data/qemu-guests'))) {
        const instance = `${node}/${directory}`;
        present.add(instance);
        if (this.#ports.has(instance)) continue;
        const path = join(this.#directory, node, 'data/qemu-guests', directory, 'serial');
        const emptyNs = monotonicNs();
        try {
          this.#ports.set(instance, { pipe: new Pipe(path, false), emptyNs });
        } catch (error) {
          // The wrapper has not created the pipe yet. No beat is lost, because QEMU waits for us to
          // open it.
          if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
        }
      }
    }
    return present;
  }
}

function listDirectories(path: string): readonly string[] {
  try {
    return readdirSync(path);
  } catch {
    return []; // No QEMU has run on this node yet.
  }
}
