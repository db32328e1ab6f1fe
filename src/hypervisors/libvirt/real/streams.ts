/** The real implementation of `DomainStreams`, on the QEMU driver's carrier and feeder. */
import { availableParallelism } from 'node:os';
import type { DomainStreams, StreamedVm } from '../../../ports/libvirt/host.ts';
import type { QmpArguments } from '../../../ports/vmm/process.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { openRamDigests } from '../../vmm/digests/ram-digests.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { openByteCarrier } from '../../vmm/stream/byte-carrier.ts';
import { planVideoRescan } from '../../vmm/stream/emulation-faults.ts';
import { QemuFeeder } from '../../vmm/stream/feeder.ts';
import { PageCarrier } from '../../vmm/stream/page-carrier.ts';
import { findMemoryBlocks } from '../../vmm/stream/ram-blocks.ts';
import { openSourceDigests } from '../../vmm/stream/source-digests.ts';
import { newStreamSocket } from './stream-socket.ts';

export function realDomainStreams(runDirectory: string): DomainStreams {
  return {
    newSocket: (domain) => newStreamSocket(runDirectory, domain),
    // Only root can give the socket to QEMU's user.
    multifdCoreCount: process.geteuid?.() === 0 ? availableParallelism() : undefined,
    openPageCarrier: (options, vm, key) => new PageCarrier(options, vm, key),
    openByteCarrier,
    planVideoRescan: (vm, done) =>
      completeFromPromise(() => planVideoRescan(monitorOf(vm), vm.pid), done),
    findMemoryBlocks: (vm, done) =>
      completeFromPromise(() => findMemoryBlocks(monitorOf(vm), vm), done),
    openDigests: (vm, options, done) =>
      completeFromPromise(() => openSourceDigests(vm, monitorOf(vm), options), done),
    openStreamFeeder: (options, pid) => new QemuFeeder(options, () => pid),
    openDestinationDigests: (pid, { description: { memoryBytes }, digestKey }) =>
      openRamDigests({ pid, memoryBytes }, digestKey),
  };
}

function monitorOf(vm: StreamedVm): QmpClient {
  return {
    ask: <T>(command: string, args: QmpArguments = {}) =>
      toPromise<unknown>((done) => vm.execute(command, args, done)) as Promise<T>,
  };
}
