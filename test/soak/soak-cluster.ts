/**
 * Three agents under test with one guest, a network that can be cut, and a witness that records
 * which copy runs.
 */
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import { type DemoCluster, startDemoCluster } from '../../src/lab/cluster.ts';
import { freePort } from '../../src/lab/free-ports.ts';
import { assert } from '../../src/util/assert.ts';
import { type Arm, memoryArm, qemuArm } from '../integration/faults/arms.ts';
import { guestProcesses } from '../integration/faults/processes.ts';
import { bundled } from '../util/bundled.ts';
import type { GuestKind } from './cells.ts';
import {
  type HeartbeatReader,
  MemoryHeartbeatReader,
  SerialHeartbeatReader,
} from './heartbeat-reader.ts';
import { HOSTS, type Host, Network } from './network.ts';

const AGENT = new URL('../integration/faults/faulty-agent.js', import.meta.url);
export const GUEST = 'vm';

export class SoakCluster {
  readonly network: Network;
  readonly heartbeatReader: HeartbeatReader;
  readonly #cluster: DemoCluster;
  readonly #arm: Arm;
  readonly #scratch: string;

  private constructor(dependencies: {
    readonly network: Network;
    readonly heartbeatReader: HeartbeatReader;
    readonly cluster: DemoCluster;
    readonly arm: Arm;
    readonly scratch: string;
  }) {
    this.network = dependencies.network;
    this.heartbeatReader = dependencies.heartbeatReader;
    this.#cluster = dependencies.cluster;
    this.#arm = dependencies.arm;
    this.#scratch = dependencies.scratch;
  }

  static async start(guest: GuestKind): Promise<SoakCluster> {
    const arm = guest === 'memory' ? memoryArm() : qemuArm();
    const scratch = mkdtempSync(join(tmpdir(), 'dwcp-soak-'));
    const pipePath = join(scratch, 'beats');
    const network = new Network(16 + (process.pid % 200));
    const hosts = network.hosts();
    // Fix the port in advance, so that the proxy still forwards the right one after a restart.
    const bulkPort = await freePort();
    const memoryReader = guest === 'memory' ? new MemoryHeartbeatReader(pipePath) : null;
    const cluster = await startDemoCluster({
      settings: { ...withPipes(arm.settings, scratch), bulkPort },
      program: await bundled(AGENT),
      hosts,
      environment: (directory, node) => ({
        DWCP_FAIL_POINT: failPointFile(directory, node),
        DWCP_DIAL_THROUGH: network.dialPrefix(node),
        DWCP_GUEST_HEARTBEAT: pipePath,
      }),
    });
    const heartbeatReader = memoryReader ?? new SerialHeartbeatReader(cluster.directory);
    const soak = new SoakCluster({ network, heartbeatReader, cluster, arm, scratch });
    for (const host of HOSTS) {
      const { controlPort } = await soak.client(host).status();
      await network.open(host, controlPort);
      await network.open(host, bulkPort);
    }
    return soak;
  }

  async startGuest(): Promise<void> {
    await this.client('a').startGuest(this.#arm.kind, GUEST, this.#arm.options);
  }

  client(host: Host): AdminClient {
    const client = this.#cluster.clients.get(host);
    assert(client !== undefined, `the cluster has a client for ${host}`);
    return client;
  }

  failPointFile(host: Host): string {
    return failPointFile(this.#cluster.directory, host);
  }

  /** The agent's pid, or null while it is down. */
  pidOf(host: Host): number | null {
    const config = join(this.#cluster.directory, `${host}.yaml`);
    const found = guestProcesses('faulty-agent').find(({ args }) => args.includes(config));
    return found?.pid ?? null;
  }

  kill(host: Host): Promise<void> {
    return this.#cluster.crash(host);
  }

  restart(host: Host): Promise<void> {
    return this.#cluster.restart(host);
  }

  async stop(): Promise<void> {
    this.heartbeatReader.close();
    this.network.close();
    await this.#cluster.stop();
    this.#arm.dispose();
    rmSync(this.#scratch, { recursive: true, force: true });
  }
}

function failPointFile(directory: string, host: string): string {
  return join(directory, `${host}.fail-point`);
}

/**
 * Turns QEMU's serial port into a pipe. The agent starts a wrapper, which creates the pipe and then
 * execs QEMU under the same pid. QEMU waits until the other end is opened.
 */
function withPipes(settings: Arm['settings'], scratch: string): Arm['settings'] {
  const qemu = settings['qemu'] as { readonly binary: string } | undefined;
  if (qemu === undefined) return settings;
  const binary = join(scratch, 'qemu-with-pipe');
  const lines = [
    '#!/bin/sh',
    'for word; do',
    '  case $word in file:*/serial) mkfifo -m 600 "$(echo "$word" | cut -c 6-)" ;; esac',
    'done',
    `exec ${qemu.binary} "$@"`,
  ];
  writeFileSync(binary, `${lines.join('\n')}\n`);
  chmodSync(binary, 0o700);
  return { ...settings, qemu: { ...qemu, binary } };
}
