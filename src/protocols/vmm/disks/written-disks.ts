/** The disks that a VM writes to, in a form that can be compared between VMs of any kind. */
import type { WritableDisk } from '../../../ports/vmm/disk-images.ts';

export type DiskLocation = Omit<WritableDisk, 'isShareable'>;

const LOOPBACK_HOST_PATTERN = /^(?:localhost|127\.|\[?::1\b)/;
const DEFAULT_PORT_PATTERN = /:(?:3260|3300|6789|10809|24007)$/;

export function networkDiskLocation(
  protocol: string,
  name: string,
  servers: readonly string[],
): DiskLocation {
  return {
    location: `${protocol}:${name}`,
    servers: servers.map((server) => server.replace(DEFAULT_PORT_PATTERN, '')),
    isShared: !servers.some((server) => LOOPBACK_HOST_PATTERN.test(server)),
  };
}

/** Reads QEMU's name for an image. Null if it does not tell where the data is. */
export function diskLocationOf(file: string, isShared: boolean): DiskLocation | null {
  if (/^\/(?!dev\/(?:null$|zero$|fdset\/))/.test(file))
    return { location: file.replace(/\/(?:\.?\/)+/g, '/'), servers: [], isShared };
  const image = /^rbd:([^:]+)/.exec(file)?.[1];
  if (image !== undefined) return networkDiskLocation('rbd', image, []);
  const [, protocol, server, name = ''] =
    /^(\w+):\/\/(?:[^@/]*@)?([^/]+)\/?([^?]*)/.exec(file) ?? [];
  return protocol && server ? networkDiskLocation(protocol, name, [server]) : null;
}
