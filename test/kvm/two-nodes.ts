/**
 * Two nodes in this process, and one QEMU VM that migrates back and forth between them. In the KVM lab each further
 * Node process would cost half a minute just to load.
 */

import { join } from 'node:path';
import { identityFiles } from '../../src/identity/files.ts';
import {
  DwcpError,
  type DwcpNode,
  type MigrateOptions,
  type MigrationReceipt,
  qemuGuest,
  type StartNodeOptions,
  startNode,
} from '../../src/index.ts';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { until } from '../util/until.ts';

const POLL_MS = 10;
const WAIT_WITHIN_MS = 300_000;

export interface TwoNodesOptions {
  /** Holds the nodes' data directories. */
  readonly directory: string;
  /** Holds the certificates of `a` and `b`: see node-keys.ts. */
  readonly keys: string;
  readonly qemu: QemuBinary;
  readonly electionMs: number;
  /** Both nodes' address. Defaults to loopback. */
  readonly host?: string;
  readonly settings?: Partial<StartNodeOptions>;
}

/** Also records the guest's output lines that are not counter values. */
class Console extends TickWatch {
  readonly lines: Set<string> = new Set();

  protected override onOtherLine(line: string): void {
    if (this.lines.size < 1000) this.lines.add(line);
  }
}

export class TwoNodes {
  readonly console: Console;
  readonly #qemu: QemuBinary;
  /** The VM's host comes first. */
  #nodes: readonly [DwcpNode, DwcpNode];

  private constructor({ directory, qemu }: TwoNodesOptions, a: DwcpNode, b: DwcpNode) {
    this.console = new Console([join(directory, 'a'), join(directory, 'b')]);
    this.#qemu = qemu;
    this.#nodes = [a, b];
  }

  static async start(options: TwoNodesOptions): Promise<TwoNodes> {
    const { directory, keys, qemu, electionMs, settings, host = '127.0.0.1' } = options;
    const start = (id: string, peer: string, port: number): Promise<DwcpNode> =>
      startNode({
        id,
        listen: { host, port: 0 },
        peers: [{ id: peer, host, port }],
        dataDir: join(directory, id),
        identity: identityFiles(keys, id),
        group: { voters: [], electionMs },
        linkMode: 'datacenter',
        qemu,
        ...settings,
      });
    // The lower id dials, so b needs no real port of a.
    const b = await start('b', 'a', 1);
    const a = await start('a', 'b', b.address.controlPort);
    await Promise.all([a.ready(), b.ready()]);
    return new TwoNodes(options, a, b);
  }

  /** The node that currently runs the VM. */
  get owner(): DwcpNode {
    return this.#nodes[0];
  }

  /** The pid of the QEMU that currently runs the VM. */
  get pid(): number {
    return this.#nodes[0].guests()[0]?.pid ?? 0;
  }

  /** In the lab, a node can take longer to register with the cluster than one `adopt` waits. */
  async startVm(args: readonly string[]): Promise<void> {
    const guest = qemuGuest({ name: 'vm', args, qemu: this.#qemu });
    await until(() => this.#nodes[0].adopt(guest), 'the VM starts', {
      withinMs: WAIT_WITHIN_MS,
      retriesOn: (error) => error instanceof DwcpError && error.code === 'ERR_DWCP_NO_QUORUM',
    });
  }

  /** Migrates the VM to the other node. */
  async migrate(options: Omit<MigrateOptions, 'to'>): Promise<MigrationReceipt> {
    const [from, to] = this.#nodes;
    const receipt = await from.migrate('vm', { ...options, to: to.id }).done;
    this.#nodes = [to, from];
    return receipt;
  }

  /** Waits for `ticks` more counts. Throws when the guest skipped a count or found its memory changed. */
  async countsOn(ticks: number): Promise<void> {
    const wanted = this.console.report().operations + ticks;
    await this.until('the guest counts on', () => this.console.report().operations >= wanted);
  }

  async until(what: string, holds: () => boolean): Promise<void> {
    const output = (): string => [...this.console.lines].join('\n');
    const poll = (): boolean => {
      const isMet = holds();
      if (this.console.fault !== null) throw new Error(this.console.fault);
      if (isMet || this.pid !== 0) return isMet;
      throw new Error(`the VM ended before: ${what}. The guest said:\n${output()}`);
    };
    await until(poll, what, { withinMs: WAIT_WITHIN_MS, everyMs: POLL_MS, seen: output });
  }

  async stop(): Promise<void> {
    this.console.close();
    const pids = this.#nodes.flatMap((node) => node.guests().map(({ pid }) => pid));
    await Promise.all(this.#nodes.map((node) => node.stop()));
    for (const pid of pids) {
      try {
        process.kill(pid, 'SIGKILL');
      } catch {
        // It has ended already.
      }
    }
  }
}
