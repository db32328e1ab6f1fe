/** Three real agents on the lab's NFS, with guests that check their memory and their disks. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { join } from 'node:path';
import { testQemu } from '../../disks/images.ts';
import { clientOf } from '../../util/cluster.ts';
import {
  type SeparateCluster,
  type SeparateClusterOptions,
  startSeparateCluster,
} from '../../util/separate-hosts.ts';
import { type UntilOptions, until } from '../../util/until.ts';
import { EXPORTED, mountNfs, serveNfs, setCable, unmountNfs } from './clients.ts';

export const HOSTS: readonly string[] = ['a', 'b', 'c'];
export const PATIENT: UntilOptions = { withinMs: 600_000, everyMs: 1000 };
const DISK_BLOCKS = 8;

export class NfsSite {
  readonly cluster: SeparateCluster;
  readonly #mountPoint: string;

  private constructor(cluster: SeparateCluster) {
    this.cluster = cluster;
    this.#mountPoint = join(cluster.local, 'nfs');
  }

  static async start(leaseSec: number, options: SeparateClusterOptions): Promise<NfsSite> {
    serveNfs(leaseSec);
    const { binary, args, env } = testQemu();
    const common = { qemu: { binary, args, env }, group: { electionMs: 3000 } };
    const settings = { ...common, ...options.settings };
    const site = new NfsSite(await startSeparateCluster({ ...options, settings }));
    for (const host of HOSTS) await mountNfs(site.cluster.host(host), site.#mountPoint);
    assert.equal(fs.readdirSync('/proc/fs/nfsd/clients').length, HOSTS.length);
    return site;
  }

  /** Defines the VM with these further options of its drive, and resolves once it runs on `host`. */
  async startVm(vm: string, host: string, driveOptions = 'cache=writeback'): Promise<void> {
    const { shared, local } = this.cluster;
    const [firmware, disk] = [join(shared, `${vm}.rom`), join(this.#mountPoint, `${vm}.raw`)];
    fs.writeFileSync(join(EXPORTED, `${vm}.raw`), Buffer.alloc(2 ** 20));
    const symbols = ['PAGES=64', 'PAGES_PER_TICK=1', 'TICKS_PER_SEC=4', 'NO_KVMCLOCK=1'];
    const assemble = ['scripts/guests/counter.mjs', firmware, 'rewriter', ...symbols];
    execFileSync(process.execPath, [...assemble, `DISK_BLOCKS=${DISK_BLOCKS}`, 'REBOOTABLE=1']);
    const args = [
      ...['-machine', 'pc', '-accel', 'tcg,tb-size=16', '-m', '4M', '-nodefaults'],
      ...['-display', 'none', '-bios', firmware, '-serial', `file:${local}/${vm}.serial`],
      ...['-drive', `file=${disk},format=raw,if=ide,${driveOptions}`],
    ];
    const client = clientOf(this.cluster, host);
    await client.defineVm(vm, { kind: 'qemu', args, sharedDisks: [disk], localDisks: [] });
    await client.startVm(vm, host);
    await this.checksItsDisk(vm, host);
  }

  serial(vm: string, host: string): string {
    const file = this.cluster.host(host).file(`${vm}.serial`);
    return fs.existsSync(file) ? fs.readFileSync(file, 'latin1') : '';
  }

  async checksItsDisk(vm: string, host: string): Promise<void> {
    const ticks = (): number => this.serial(vm, host).split('tick ').length;
    const wanted = ticks() + 2 * DISK_BLOCKS;
    await until(() => ticks() > wanted, `${vm} runs on ${host}`, PATIENT);
    assert.doesNotMatch(this.serial(vm, host), /BAD/);
  }

  /** Resolves with the one among `hosts` on which the VM's guest has begun to run. */
  async failoverTarget(vm: string, hosts: readonly string[]): Promise<string> {
    const targets = () => hosts.filter((host) => this.serial(vm, host).includes('tick '));
    await until(() => targets().length > 0, `${vm} fails over`, PATIENT);
    assert.equal(targets().length, 1);
    return targets().join();
  }

  /** Ends the host's agent and its VMs. A QEMU that cannot reach the server exits only once it can. */
  async killProcesses(host: string, first: () => void = () => {}): Promise<void> {
    const { guests } = await clientOf(this.cluster, host).status();
    first();
    await this.cluster.crash(host);
    for (const { pid } of guests) process.kill(pid, 'SIGKILL');
  }

  async stop(): Promise<void> {
    const hosts = HOSTS.map(this.cluster.host);
    for (const host of hosts) setCable(host, 'up');
    // An agent that a test has killed does not answer.
    await Promise.allSettled(HOSTS.map((host) => this.killProcesses(host)));
    for (const host of hosts) await unmountNfs(host, this.#mountPoint);
    await this.cluster.stop();
  }
}
