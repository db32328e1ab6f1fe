/** Implements `SharedStorage` for one link of the native engine. See `native/disk/shared_*.h`. */
import { randomBytes } from 'node:crypto';
import { type NativeEngine, openSharedDisks, type SharedDisksSideOptions } from '../native.ts';
import type { BlockHashKeyByFile, SharedStorage, TransferIdentity } from '../ports/transport.ts';
import { DISK_SECRET_BYTES } from '../ports/vmm/disk-parameters.ts';

export function createNativeSharedStorage(engine: NativeEngine, link: number): SharedStorage {
  const share = (
    name: TransferIdentity,
    secrets: BlockHashKeyByFile,
    side: SharedDisksSideOptions,
  ) => {
    const files = Object.entries(secrets).map(([path, hex]) => ({
      path,
      secret: Buffer.from(hex, 'hex'),
    }));
    const disks = openSharedDisks(files, side);
    engine.shareStorage(link, name.transferId, name.epoch, disks);
    return disks;
  };
  return {
    offer(transfer, files, timeoutMs) {
      const secrets = Object.fromEntries(
        files.map((file) => [file, randomBytes(DISK_SECRET_BYTES).toString('hex')]),
      );
      const disks = share(transfer, secrets, { timeoutMs });
      return { secrets, allow: (allowed) => disks.allow(allowed), close: () => disks.close() };
    },
    use(transfer, secrets, indexBytesMax) {
      const disks = share(transfer, secrets, { indexBytesMax });
      return () => disks.close();
    },
  };
}
