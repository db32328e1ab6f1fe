/** Asks the storage of a QEMU's files before QEMU is made to, because its VM is paused while it waits. */
import { constants } from 'node:fs';
import { linkTargetOf, openFdPathsOf, readTextOrEmpty } from '../process/find.ts';
import { requireStorageAnswers } from '../storage/storage.ts';

const STORED_FILE_PATTERN = /^\/(?!(?:dev|proc|sys)\/|memfd:)/;

/** Rejects if it hangs. `images` leaves out what QEMU only writes to, such as logs. */
export function requireOpenFilesAnswer(pid: number, which: 'all' | 'images'): Promise<void> {
  const files = (openFdPathsOf(pid) ?? []).flatMap((descriptor) => {
    const file = linkTargetOf(descriptor);
    return STORED_FILE_PATTERN.test(file) && (which === 'all' || !isWriteOnly(descriptor))
      ? file
      : [];
  });
  return requireStorageAnswers(files);
}

function isWriteOnly(descriptor: string): boolean {
  const info = readTextOrEmpty(descriptor.replace('/fd/', '/fdinfo/'));
  const flags = Number.parseInt(/^flags:\s*(\d+)/m.exec(info)?.[1] ?? '0', 8);
  return (flags & constants.O_WRONLY) !== 0;
}
