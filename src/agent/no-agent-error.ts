import { DwcpError } from '../util/errors.ts';

/** A command found no agent to connect to. An agent reports another host with the same code. */
export class NoAgentError extends DwcpError {
  constructor(message: string, cause: unknown) {
    super('ERR_DWCP_PEER_UNREACHABLE', message, {
      hint: 'Start it with "dwcp agent --config FILE", or pass its address with --agent HOST:PORT.',
      cause,
    });
  }
}
