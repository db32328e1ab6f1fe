/** The hosts of `dwcp demo --guest libvirt`: stock Debian hosts, in namespaces of their own. */

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { type DomainPlan, serialFile } from '../../../bench/libvirt/cluster/domains.ts';
import { type LabOptions, LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import type { DemoCluster } from '../../lab/cluster.ts';
import { runScript } from '../../lab/linux-guest.ts';
import { TickWatch } from '../../lab/tick-watch.ts';
import { checkout } from '../../util/checkout.ts';
import { DEMO_VM_NAME, type DemoOptions } from './scenario.ts';

export interface LibvirtDemo {
  readonly cluster: Pick<DemoCluster, 'clients' | 'stop'>;
  readonly watch: TickWatch;
  /** Starts the domain with virsh, and adopts it. */
  start(): Promise<void>;
  /** What `virsh list` shows on each host. */
  listDomainsByHost(): Promise<readonly string[]>;
}

export async function startLibvirtDemo(
  {
    memoryBytes,
    dirtyBytesPerSec,
    disk,
  }: Pick<DemoOptions, 'memoryBytes' | 'dirtyBytesPerSec' | 'disk'>,
  options: Pick<LabOptions, 'settings' | 'signal' | 'network'>,
): Promise<LibvirtDemo> {
  // A checkout installs what it needs, as it does for a build.
  if (
    existsSync(join(checkout, '.git')) &&
    !process.env['DWCP_NO_SETUP'] &&
    process.getuid?.() === 0
  ) {
    await runScript('setup.mjs', '--libvirt');
  }
  const libvirtCluster = new LibvirtCluster({ ...options, dwcp: 'checkout' });
  try {
    await libvirtCluster.start();
  } catch (error) {
    await libvirtCluster.stop();
    throw error;
  }
  const hosts = [libvirtCluster.host('a'), libvirtCluster.host('b')];
  const plan: DomainPlan = {
    name: DEMO_VM_NAME,
    system: 'linux',
    sharedRam: 'file',
    memoryBytes,
    dirtyBytesPerSec,
    ...(disk ? { disk: { on: 'local' }, fillPercent: 10 } : { fillPercent: 50 }),
  };
  const clients = new Map(
    libvirtCluster.hosts.map(({ name }) => [name, libvirtCluster.client(name)]),
  );
  return {
    cluster: { clients, stop: () => libvirtCluster.stop() },
    watch: new TickWatch([], () => hosts.map((host) => serialFile(host, DEMO_VM_NAME))),
    async start() {
      await libvirtCluster.launch('a', plan);
      await libvirtCluster.client('a').adoptDomain({ name: DEMO_VM_NAME });
    },
    async listDomainsByHost() {
      const lines = hosts.map(async (host) => {
        const names = await host.virsh('list', '--name');
        return `virsh list on ${host.name}: ${names || 'no domain'}`;
      });
      return await Promise.all(lines);
    },
  };
}
