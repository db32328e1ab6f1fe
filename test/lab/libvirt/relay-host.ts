/** A stock host that runs `dwcp relay`, set up as docs/how-to/relay.md describes. */
import type { ChildProcess } from 'node:child_process';
import { createInterface } from 'node:readline';
import type { LabHost } from '../../../bench/libvirt/cluster/host.ts';
import type { RelayCounters } from '../../../src/actors/relay/relayed-connection.ts';
import { type Authority, issueNodeIdentity } from '../../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../../src/identity/files.ts';
import { until } from '../../util/until.ts';

const RELAY_PORT = 7100;
const PORTS_PER_HOST = 4;
const KEYS = '/root/relay';
const SOCKETS = '/run/relay';
const CACHE = '/var/cache/relay';

export interface RelayLine extends Partial<RelayCounters> {
  readonly msg: string;
  readonly reason?: string | null;
}

export class RelayHost {
  readonly host: LabHost;
  /** The endpoints of this host's QEMUs, which the peer's relay forwards: two unix sockets, and ports of `loopback`. */
  readonly sockets: { readonly ram: string; readonly nbd: string };
  readonly loopback: string;
  readonly firstPort: number;
  readonly lastPort: number;
  /** The lines that the relay has logged since its start. */
  relayLog: RelayLine[] = [];
  #relay: ChildProcess | null = null;

  constructor(host: LabHost) {
    this.host = host;
    this.sockets = { ram: `${SOCKETS}/${host.name}.ram`, nbd: `${SOCKETS}/${host.name}.nbd` };
    this.loopback = `127.0.1.${host.number}`;
    // Above the ports that the kernel gives to outgoing connections.
    this.firstPort = 61_000 + host.number * PORTS_PER_HOST;
    this.lastPort = this.firstPort + PORTS_PER_HOST - 1;
  }

  async setUp(authority: Authority): Promise<void> {
    saveNodeIdentity(this.host.file(KEYS), await issueNodeIdentity(authority, this.host.name));
    await this.host.run('install', '-d', '-m700', '-o', 'libvirt-qemu', SOCKETS);
  }

  /** Makes migrations to this host use the relay without any option of virsh. */
  async relayByDefault(): Promise<void> {
    await this.host.configureQemu({
      migration_host: this.loopback,
      migration_address: this.loopback,
      migration_port_min: this.firstPort,
      migration_port_max: this.lastPort,
    });
  }

  /** Resolves once the relay has a link to the peer's relay. */
  async startRelay(peer: RelayHost): Promise<void> {
    const relay = this.host.spawn(
      ...['dwcp', 'relay', '--identity', `${KEYS}/${this.host.name}.pem`, '--cache', CACHE],
      ...['--listen', `${this.host.address}:${RELAY_PORT}`],
      ...['--peer', `${peer.host.name}=${peer.host.address}:${RELAY_PORT}`],
      ...this.#places().flatMap((place) => ['--accept', place]),
      ...peer.#places().flatMap((place) => ['--forward', `${place}=${peer.host.name}`]),
      // A long timeout, so that a busy machine is not mistaken for an unreachable peer.
      ...['--handshake-timeout', '30'],
    );
    const log: RelayLine[] = [];
    createInterface(relay.stderr).on('line', (line) => {
      log.push(/^\{.*\}$/.test(line) ? (JSON.parse(line) as RelayLine) : { msg: line });
    });
    [this.#relay, this.relayLog] = [relay, log];
    await this.linked();
  }

  async linked(): Promise<void> {
    await until(
      () => {
        if (this.#relay?.exitCode !== null)
          throw new Error(`the relay ended: ${JSON.stringify(this.relayLog)}`);
        return (
          this.relayLog.findLast(({ msg }) => /^a link is (up|down)/.test(msg))?.msg ===
          'a link is up'
        );
      },
      `the relay on ${this.host.name} has a link`,
      { withinMs: 300_000 },
    );
  }

  async killRelay(): Promise<void> {
    await this.host.kill(/^node \S+ relay /);
  }

  async emptyCache(): Promise<void> {
    await this.host.run('rm', '-rf', CACHE);
  }

  #places(): string[] {
    return [
      this.sockets.ram,
      this.sockets.nbd,
      `${this.loopback}:${this.firstPort}-${this.lastPort}`,
    ];
  }
}
