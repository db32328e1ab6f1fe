/** Gives the source QEMU a dedicated connection to the destination's agent. */
import type { OutgoingOptions } from '../../../ports/hypervisor.ts';
import type { DedicatedConnection, DedicatedConnections } from '../../../ports/transport.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import { type LinkEncodingState, STREAM_FD_NAME } from '../../../protocols/vmm/source/dedicated.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { call, type Steps } from '../../../util/steps.ts';

export function linkEncodingState({ link, maxBandwidth }: OutgoingOptions): LinkEncodingState {
  const policy = link.codecPolicy();
  return {
    sendsUnencodedPages: policy.kind === 'raw',
    hasBandwidthLimit: (maxBandwidth?.() ?? 0) > 0,
    encodesDueToBandwidthLimit: policy.kind === 'adaptive' && policy.reason === 'limit',
  };
}

/** A failure is returned, not thrown, because the engine can still carry the stream. */
export function* openDedicatedConnection(
  process: QemuProcess,
  connections: DedicatedConnections,
  ticket: number,
): Steps<Outcome<DedicatedConnection>> {
  let opened: DedicatedConnection | null = null;
  try {
    const connection = yield* call<DedicatedConnection>((done) => connections.open(ticket, done));
    opened = connection;
    yield* call((done) => process.passConnectionFd(STREAM_FD_NAME, connection, done));
    return succeeded(connection);
  } catch (error) {
    opened?.close();
    if (!(error instanceof DwcpError)) throw error;
    return failed(error);
  }
}
