/** The actor of the example protocol, and the entry that registers it. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import protobuf from 'protobufjs';
import type { PeerProtocol } from '../../../src/actors/protocols.ts';
import { checkout } from '../../tidy/source-file.ts';
import type { Echo, EchoCore, EchoInput } from './core.ts';

const proto = readFileSync(join(checkout, 'test/actors/echo/echo.proto'), 'utf8');
const Wire = protobuf.parse(proto).root.lookupType('trial.Echo');

export function echoProtocol(core: EchoCore): PeerProtocol {
  return {
    routePrefix: 'echo',
    spawn: (host, { send }) =>
      host.spawn({
        name: 'echo',
        mailboxLimit: 64,
        initialState: () => core,
        behavior: (state, message, context) => {
          const step = (input: EchoInput): void => {
            for (const { to, echo } of state.step(input)) {
              context.effect(() => send(to, Wire.encode(echo).finish()));
            }
          };
          if (message.type === 'linkUp') step({ type: 'peerUp', peer: message.peer });
          if (message.type === 'envelope') {
            const received = Wire.decode(message.envelope.body ?? new Uint8Array());
            const echo = Wire.toObject(received, { longs: Number, defaults: true }) as Echo;
            step({ type: 'heard', peer: message.peer, echo });
          }
          return state;
        },
      }),
  };
}
