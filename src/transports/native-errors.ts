/** Turns the engine's error codes and errno names into `DwcpError`s. */
import type { EngineEvent } from '../native.ts';
import { DwcpError, type ErrorCode } from '../util/errors.ts';

export function engineEventError(event: EngineEvent): DwcpError {
  const options = event.errno === null ? {} : { errno: event.errno };
  return new DwcpError(event.code as ErrorCode, event.message, options);
}

export function transferClosedError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CLOSED',
    'no more data can be copied between the hosts: the transfer was closed, usually because its migration has ended',
    {
      hint: 'See why the migration ended with: dwcp migrations',
    },
  );
}
