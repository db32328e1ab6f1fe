/** The actor of the example protocol, and the entry that registers it. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import protobuf from 'protobufjs';
import type { Protocol } from '../../../src/actors/protocols.ts';
import { checkout } from '../../tidy/source-file.ts';
import type { Echo, EchoCore, EchoInput } from './core.ts';

const proto = readFileSync(join(checkout, 'test/actors/echo/echo.proto'), 'utf8');
const Wire = protobuf.parse(proto).root.lookupType('trial.Echo');

export function echoProtocol(core: EchoCore): Protocol {
  return {
    prefix: 'echo',
    spawn: (host, { send }) =>
      host.spawn({
        name: 'echo',
        mailboxLimit: 64,
        initialState: () => core,
        behavior: (state, news, context) => {
          const step = (input: EchoInput): void => {
            for (const { to, echo } of state.step(input)) {
              context.effect(() => send(to, Wire.encode(echo).finish()));
            }
          };
          if (news.type === 'linkUp') step({ type: 'peerUp', peer: news.peer });
          if (news.type === 'envelope') {
            const heard = Wire.decode(news.envelope.body ?? new Uint8Array());
            const echo = Wire.toObject(heard, { longs: Number, defaults: true }) as Echo;
            step({ type: 'heard', peer: news.peer, echo });
          }
          return state;
        },
      }),
  };
}
