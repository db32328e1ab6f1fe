/**
 * Puts shared images behind the network. The server exports each by NBD, and each client mounts
 * that over the image's path. So every read and write crosses the client's link, as with NFS, which
 * a lab of containers cannot have.
 *
 * The images must be raw. An export cannot grow, and dwcp would hash all of a backing file that has
 * a mount of its own, which it does not on NFS.
 */
import { type LabHost, QEMU_UID } from '../libvirt/cluster/host.ts';

export const REMOTE_STORAGE_PACKAGES: readonly string[] = ['libnbd-bin', 'fuse3'];

const FIRST_PORT = 10_809;

export async function withRemoteImages<T>(
  server: LabHost,
  clients: readonly LabHost[],
  images: readonly string[],
  work: () => Promise<T>,
): Promise<T> {
  try {
    for (const [index, image] of images.entries()) {
      const port = FIRST_PORT + index;
      await server.sh(`
        systemd-run --collect --unit storage-${port} --service-type forking qemu-nbd --fork \\
          --persistent --shared 0 --format raw --cache none --port ${port} ${image}`);
      for (const client of clients) await mount(client, `${server.address}:${port}`, image, port);
    }
    return await work();
  } finally {
    for (const client of clients) await client.sh(`umount --quiet --lazy ${images.join(' ')} || :`);
    for (const host of [...clients, server]) await host.run('systemctl', 'stop', 'storage-*');
  }
}

/** Unlike QEMU's own FUSE export, nbdfuse has many requests in flight, as an NFS client does. */
async function mount(client: LabHost, address: string, image: string, port: number): Promise<void> {
  await client.sh(`
    [ -e /dev/fuse ] || mknod /dev/fuse c 10 229
    systemd-run --collect --unit storage-${port} \\
      nbdfuse -o allow_other -o uid=${QEMU_UID} -o gid=${QEMU_UID} ${image} nbd://${address}
    timeout 60 sh -c 'until mountpoint -q ${image}; do sleep 0.05; done'`);
}
