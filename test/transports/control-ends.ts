/** Control channels over TLS on loopback, for authentication tests. */
import assert from 'node:assert/strict';
import type {
  ControlChannel,
  ControlEvent,
  ControlListener,
  ControlTransport,
  RefusedConnections,
} from '../../src/ports/transport.ts';
import type { Outcome } from '../../src/util/errors.ts';

export const host = '127.0.0.1';

export interface ControlEnd {
  readonly transport: ControlTransport;
}

export interface Listening {
  readonly port: number;
  readonly accepted: ControlChannel[];
  readonly refused: RefusedConnections[];
  close(): void;
}

export async function listening({ transport }: ControlEnd): Promise<Listening> {
  const accepted: ControlChannel[] = [];
  const refused: RefusedConnections[] = [];
  const outcome = await new Promise<Outcome<ControlListener>>((done) =>
    transport.listen(
      { host, port: 0 },
      (channel) => accepted.push(channel),
      done,
      (report) => refused.push(report),
    ),
  );
  assert.ok(outcome.ok);
  return { port: outcome.value.port, accepted, refused, close: () => outcome.value.close() };
}

export function dial(
  { transport }: ControlEnd,
  port: number,
  peer: string,
): Promise<Outcome<ControlChannel>> {
  return new Promise((done) => transport.dial({ host, port }, peer, done));
}

export async function dialled(
  from: ControlEnd,
  port: number,
  peer: string,
): Promise<ControlChannel> {
  const outcome = await dial(from, port, peer);
  assert.ok(outcome.ok);
  return outcome.value;
}

export function events(channel: ControlChannel): ControlEvent[] {
  const list: ControlEvent[] = [];
  channel.subscribe((event) => list.push(event));
  return list;
}
