/**
 * Checks that no agent hangs its libvirtd, unless a fault killed the keeper, and that migrations
 * leave nothing behind in libvirt or QEMU.
 */
import type { Site } from '../../operations/site/site.ts';

const DEFAULT_DOWNTIME_MS = 300;

export function watchLibvirtd({ world, libvirt }: Site): void {
  if (libvirt === null) return;
  for (const host of world.hosts) {
    libvirt.on(host).daemon.onHang = ({ qemu, job }) => {
      if (!qemu?.isFrozen || job === null || libvirt.withoutKeeper.has(job.client)) return;
      world.violate('libvirtd-answers', `libvirtd on ${host.name} waits for the frozen ${qemu.vm}`);
    };
  }
}

/** What the agents have yet to clean up once no migration is under way, or null. */
export function libvirtLeftover({ world, libvirt }: Site): string | null {
  if (libvirt === null) return null;
  for (const host of world.hosts) {
    const { daemon, keepers } = libvirt.on(host);
    if (keepers.clientsByPid.size > 0) return `a keeper lives on ${host.name}`;
    for (const { id, qemu, job, definition } of daemon.domains) {
      if (qemu === null) continue;
      const domain = `${id.name} on ${host.name}`;
      const limitMs = qemu.settings.parameters['downtime-limit'];
      if (job !== null) return `${domain} still has a job`;
      if (definition === null) return `${domain} is not defined`;
      if (qemu.settings.has('x-ignore-shared')) return `${domain} has x-ignore-shared on`;
      if (limitMs !== DEFAULT_DOWNTIME_MS) return `${domain} has a downtime limit of ${limitMs} ms`;
    }
  }
  return null;
}
