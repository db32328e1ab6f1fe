/** `dwcp host set-address`: gives this host its peers' new addresses, and waits for the links. */
import type { AdminClient } from '../agent/admin-client.ts';
import type { DialledAddress, PeerStatus } from '../api.ts';
import { DwcpError } from '../util/errors.ts';
import { dialledAddress } from '../util/input/schemas.ts';
import { validateInput } from '../util/input/validate.ts';
import { type ConnectionOptions, withAgent } from './agent-connection.ts';
import { printNote, printResult } from './output.ts';
import { awaitAgent } from './recovery/await-agent.ts';

/** By then a link that stays down has its reason. */
const CONNECT_TIMEOUT_MS = 18_000;

export async function setAddresses(
  pairs: readonly string[],
  options: ConnectionOptions,
): Promise<void> {
  const addresses = new Map(pairs.map(parsePair));
  await withAgent(options, async (client) => {
    // So that the same command works on every host.
    addresses.delete((await client.status()).node);
    for (const [peer, address] of addresses)
      await client.call('setPeerAddress', { peer, ...address });
  });
  let peers: readonly PeerStatus[] = [];
  const areConnected = async (client: AdminClient): Promise<boolean> => {
    peers = (await client.status()).peers.filter(({ id }) => addresses.has(id));
    return peers.every(({ connected }) => connected);
  };
  printNote('waiting for the hosts to connect');
  if (!(await awaitAgent(options, CONNECT_TIMEOUT_MS, areConnected))) process.exitCode = 1;
  printResult(options, peers, peers.map(describePeer).join('\n'));
}

function parsePair(pair: string): [string, DialledAddress] {
  const [, host, address] = /^([^=]+)=(.*)$/.exec(pair) ?? [];
  if (host !== undefined)
    return [host, validateInput(dialledAddress, `the address of ${host}`, address)];
  throw new DwcpError('ERR_DWCP_USAGE', `"${pair}" is not HOST=ADDRESS`, {
    hint: 'For example: dwcp host set-address host-b=10.1.0.2 host-c=10.1.0.3:7000',
  });
}

function describePeer({ id, address, connected, problem }: PeerStatus): string {
  if (connected) return `${id} is connected, at ${address}`;
  const reason = problem === null ? '' : `: ${problem.message}\n  ${problem.hint ?? ''}`;
  return `${id} is not connected yet${reason}`;
}
