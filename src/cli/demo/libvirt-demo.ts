/** The hosts of `dwcp demo --guest libvirt`: each has its own libvirtd, in namespaces of its own. */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { checkout } from '../../../bench/harness.ts';
import { type DomainPlan, serialFile } from '../../../bench/libvirt/cluster/domains.ts';
import { type LabOptions, LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { DwcpError } from '../../util/errors.ts';
import type { DemoCluster } from './cluster.ts';
import { runScript } from './linux-guest.ts';
import { type DemoOptions, GUEST } from './scenario.ts';
import { TickWatch } from './tick-watch.ts';

const PROGRAMS = ['libvirtd', 'virsh', 'qemu-img', 'ip', 'xz', 'g++'];
const PACKAGES =
  'libvirt-daemon libvirt-daemon-driver-qemu libvirt-clients qemu-utils iproute2 xz-utils g++';

export interface LibvirtDemo {
  readonly cluster: DemoCluster;
  readonly watch: TickWatch;
  /** Starts the domain with virsh, and adopts it. */
  start(): Promise<void>;
  /** What `virsh list` shows on each host. */
  askVirsh(): Promise<readonly string[]>;
}

export async function startLibvirtDemo(
  {
    memoryBytes,
    dirtyBytesPerSec,
    disk,
  }: Pick<DemoOptions, 'memoryBytes' | 'dirtyBytesPerSec' | 'disk'>,
  options: Pick<LabOptions, 'settings' | 'signal' | 'network'>,
): Promise<LibvirtDemo> {
  await requireLibvirt();
  const lab = new LibvirtCluster({ ...options, libvirtOn: ['a', 'b'] });
  try {
    await lab.start();
  } catch (error) {
    await lab.stop();
    throw error;
  }
  const hosts = [lab.host('a'), lab.host('b')];
  const plan: DomainPlan = {
    name: GUEST,
    system: 'linux',
    sharedRam: 'file',
    memoryBytes,
    dirtyBytesPerSec,
    ...(disk ? { disk: { on: 'local' }, fillPercent: 10 } : { fillPercent: 50 }),
  };
  return {
    cluster: { ...lab.agents, stop: () => lab.stop() },
    watch: new TickWatch([], () => hosts.map((host) => serialFile(host, GUEST))),
    async start() {
      await lab.launch('a', plan);
      await lab.client('a').adoptDomain({ name: GUEST });
    },
    async askVirsh() {
      const lines = hosts.map(async (host) => {
        const names = await host.virsh('list', '--name');
        return `virsh list on ${host.name}: ${names || 'no domain'}`;
      });
      return await Promise.all(lines);
    },
  };
}

async function requireLibvirt(): Promise<void> {
  if (process.getuid?.() !== 0) {
    throw new DwcpError(
      'ERR_DWCP_UNSUPPORTED',
      'the demo needs root to give each host its own libvirtd',
      {
        hint: 'Run it as root. It leaves the libvirt of this machine alone. "--guest qemu" needs no root.',
      },
    );
  }
  const lacking = (): string[] =>
    PROGRAMS.filter((name) => spawnSync('sh', ['-c', `command -v ${name}`]).status !== 0);
  // A checkout installs what it needs, as it does for a build.
  const maySetUp = existsSync(join(checkout, '.git')) && !process.env['DWCP_NO_SETUP'];
  if (maySetUp && lacking().length > 0) await runScript('setup.mjs', '--libvirt').catch(() => null);
  if (lacking().length === 0) return;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', `the demo needs ${lacking().join(', ')}`, {
    hint: `Run: apt-get install --no-install-recommends ${PACKAGES}`,
  });
}
