/** The two agents' ends of QEMU's migration stream, joined by a real link. */
import { connect, type Socket } from 'node:net';
import type { TestContext } from 'node:test';
import { QemuFeeder } from '../../../src/hypervisors/vmm/stream/feeder.ts';
import { PageCarrier } from '../../../src/hypervisors/vmm/stream/page-carrier.ts';
import type { IncomingOptions } from '../../../src/ports/hypervisor.ts';
import type { BulkLink } from '../../../src/ports/transport.ts';
import { EMPTY_LAUNCH } from '../../../src/ports/vmm/launch-data.ts';
import type { RamBlock, RamRescan } from '../../../src/ports/vmm/ram.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { DIGEST_KEY, pairUp } from '../../transports/bulk-pair.ts';
import { type FakeQemu, socketPath } from './fake-qemu.ts';

export const TRANSFER: { transferId: number; epoch: number; digestKey: string } = {
  transferId: 7,
  epoch: 1,
  digestKey: DIGEST_KEY,
};
/** A link for a test that writes to the feeder's socket itself. */
export const NO_BYTES: { receiveBytes: () => object } = {
  receiveBytes: () => ({ close: () => {} }),
};

interface Destination {
  readonly feeder: QemuFeeder;
  /** Each failure's message, and `lost`. */
  readonly events: string[];
}

export function openFeeder(
  t: TestContext,
  qemu: FakeQemu,
  ramPages: number,
  link: object,
  memoryBlocks: readonly string[] = [],
  verify: IncomingOptions['verify'] = 'after',
): Destination {
  const events: string[] = [];
  const description = {
    memoryBytes: ramPages * PAGE_BYTES,
    launch: { ...EMPTY_LAUNCH, memoryBlocks: memoryBlocks ?? [] },
  };
  const incoming = { ...TRANSFER, link, description, verify, onReturnPathBytes: () => {} };
  const feeder = new QemuFeeder(
    {
      incoming: incoming as unknown as IncomingOptions,
      qemuSocketPath: qemu.path,
      onEvent: (event) => event.type === 'failed' && events.push(event.error.message),
      onLost: () => events.push('lost'),
    },
    () => process.pid,
  );
  t.after(() => feeder.close());
  return { feeder, events };
}

export function dial(t: TestContext, path: string): Socket {
  const socket = connect(path).on('error', () => {});
  t.after(() => socket.destroy());
  return socket;
}

/** This process stands in for the source QEMU. */
export function rescanOf(blocks: readonly RamBlock[]): RamRescan {
  return { pid: process.pid, blocks, missesGuestWrites: true };
}

export interface PipelineOptions {
  readonly ramPages: number;
  readonly ramBlocks?: readonly string[];
  readonly rescannedBlocks?: readonly RamBlock[];
  readonly ramAddress?: bigint;
  readonly encodes?: boolean;
}

/** `stream` is the source QEMU's socket. `events` also gets the source's failures and `written`. */
export async function openPipeline(
  t: TestContext,
  qemu: FakeQemu,
  options: PipelineOptions,
): Promise<Destination & { carrier: PageCarrier; stream: Socket }> {
  const { ramPages, ramBlocks, rescannedBlocks, ramAddress, encodes = false } = options;
  const pair = await pairUp({ streams: 2 });
  if (encodes) pair.source.setCodecPolicy({ kind: 'adaptive' });
  const { feeder, events } = openFeeder(t, qemu, ramPages, pair.target, ramBlocks);
  const listenPath = socketPath(t);
  const carrier = new PageCarrier(
    {
      ...TRANSFER,
      link: pair.source as BulkLink,
      listenPath,
      profile: 'v3',
      ramBlocks,
      rescan: rescannedBlocks && rescanOf(rescannedBlocks),
      onWritten: () => events.push('written'),
      onFailure: ({ message }) => events.push(message),
    },
    { pid: process.pid, memoryBytes: ramPages * PAGE_BYTES, ramAddress },
    DIGEST_KEY,
  );
  t.after(() => carrier.close());
  t.after(() => pair.close());
  return { carrier, feeder, events, stream: dial(t, listenPath) };
}
