/** The real implementation of `DomainStreams`, on the QEMU driver's carrier and feeder. */
import { randomBytes } from 'node:crypto';
import { chmodSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { DomainStreams, StreamedVm, StreamSocket } from '../../../ports/libvirt/host.ts';
import { complete, promised } from '../../../util/promised.ts';
import { freeMemoryBytes } from '../../free-memory.ts';
import { readStartTicks } from '../../process-fence.ts';
import { openRamDigests } from '../../qemu/digests/ram-digests.ts';
import type { Qmp } from '../../qemu/qmp.ts';
import { QemuFeeder } from '../../qemu/stream/feeder.ts';
import { PageCarrier, SHORT_QUEUE } from '../../qemu/stream/page-carrier.ts';
import { SourceDigests } from '../../qemu/stream/source-digests.ts';

export function realStreams(directory: string): DomainStreams {
  return {
    newSocket: () => newSocket(directory),
    hasRoomToStage: (memoryBytes) => freeMemoryBytes() > memoryBytes,
    openPageCarrier: (options, memoryBytes, key) =>
      new PageCarrier(options, memoryBytes, key, SHORT_QUEUE),
    openDigests: (vm, key, done) => complete(() => SourceDigests.of(vm, monitorOf(vm), key), done),
    openFeeder: (options, pid) => new QemuFeeder(options, pid),
    readDigests: (pid, { description, digestKey }, firstPage, pageCount) => {
      const ram = openRamDigests(pid, description.memoryBytes);
      try {
        return ram.read(firstPage, pageCount, digestKey);
      } finally {
        ram.close();
      }
    },
  };
}

function monitorOf(vm: StreamedVm): Pick<Qmp, 'ask'> {
  return {
    ask: <T>(command: string) =>
      promised<unknown>((done) => vm.execute(command, {}, done)) as Promise<T>,
  };
}

/**
 * QEMU creates the socket, as a user that only libvirt knows. So everybody may write to the
 * directory, but nobody can list its parent to learn its name, or replace a socket in it.
 */
function newSocket(parent: string): StreamSocket {
  mkdirSync(parent, { recursive: true });
  chmodSync(parent, 0o711);
  for (const name of readdirSync(parent)) {
    const isLeftOver = readStartTicks(Number.parseInt(name, 10)) === null;
    if (isLeftOver) rmSync(join(parent, name), { recursive: true, force: true });
  }
  const directory = join(parent, `${process.pid}-${randomBytes(12).toString('hex')}`);
  mkdirSync(directory);
  chmodSync(directory, 0o1733);
  return {
    path: join(directory, 'stream'),
    remove: () => rmSync(directory, { recursive: true, force: true }),
  };
}
