/**
 * libvirt lets QEMU switch over whenever its memory has converged, also in the middle of a pass over a
 * disk. QEMU then inactivates its disks, and from 10.0 on refuses to list their dirty blocks.
 */
import type { DiskHost, DiskReader } from '../../../ports/vmm/disk-host.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';

type Monitor = Pick<QemuProcess, 'execute'>;

/** A host whose readers activate the disk and read once more. A copied disk is no other host's. */
export function withDiskReactivation(host: DiskHost, monitor: Monitor): DiskHost {
  return {
    ...host,
    openReader: (outgoing, lane, socketPath) => {
      const reader = host.openReader(outgoing, lane, socketPath);
      return Object.assign(reader, {
        read: readWithReactivation(reader, outgoing.disk.nodeName, monitor),
      });
    },
  };
}

function readWithReactivation(
  reader: DiskReader,
  node: string,
  monitor: Monitor,
): DiskReader['read'] {
  const read = reader.read.bind(reader);
  return (exportName, wantedBlocks, done) =>
    read(exportName, wantedBlocks, (firstRead) => {
      if (firstRead.ok || wantedBlocks.kind !== 'dirty') return done(firstRead);
      // No block may be under way twice.
      reader.awaitWritten((writeOutcome) => {
        if (!writeOutcome.ok) return done(firstRead);
        monitor.execute('blockdev-set-active', { 'node-name': node, active: true }, (activation) =>
          activation.ok ? read(exportName, wantedBlocks, done) : done(firstRead),
        );
      });
    });
}
