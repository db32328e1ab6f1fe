/**
 * libvirt lets QEMU switch over whenever its memory has converged, also in the middle of a pass over a
 * disk. QEMU then inactivates its disks, and from 10.0 on refuses to list their dirty blocks.
 */
import type { DiskHost, DiskReader } from '../../../ports/vmm/disk-host.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';

type Monitor = Pick<QemuProcess, 'execute'>;

/** A host whose readers activate the disk and read once more. A copied disk is no other host's. */
export function reactivating(host: DiskHost, monitor: Monitor): DiskHost {
  return {
    ...host,
    openReader: (outgoing, lane, socketPath) => {
      const reader = host.openReader(outgoing, lane, socketPath);
      return Object.assign(reader, { read: readTwice(reader, outgoing.disk.nodeName, monitor) });
    },
  };
}

function readTwice(reader: DiskReader, node: string, monitor: Monitor): DiskReader['read'] {
  const read = reader.read.bind(reader);
  return (exportName, wanted, done) =>
    read(exportName, wanted, (first) => {
      if (first.ok || wanted.kind !== 'dirty') return done(first);
      // No block may be under way twice.
      reader.awaitLanded((landed) => {
        if (!landed.ok) return done(first);
        monitor.execute('blockdev-set-active', { 'node-name': node, active: true }, (active) =>
          active.ok ? read(exportName, wanted, done) : done(first),
        );
      });
    });
}
