/** Implements `SharedStorage` for one link of the native engine. See `native/disk/shared_*.h`. */
import { randomBytes } from 'node:crypto';
import {
  type NativeEngine,
  openSharedDisks,
  type SharedDisks,
  type SharedDisksSideOptions,
} from '../native.ts';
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
  const indexByTransferId = new Map<number, SharedDisks>();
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
      indexByTransferId.set(transfer.transferId, disks);
      return () => {
        indexByTransferId.delete(transfer.transferId);
        disks.close();
      };
    },
    follow({ transferId }, open) {
      const disks = indexByTransferId.get(transferId);
      if (disks === undefined) return;
      // The sample only saves reads, so memory that cannot be opened is no failure.
      open((memory) => {
        if (!memory.ok || memory.value === null) return;
        disks.follow(memory.value);
        memory.value.close();
      });
    },
  };
}
