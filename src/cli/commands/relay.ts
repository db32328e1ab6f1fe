/**
 * `dwcp relay`: tunnels the connections of other programs, such as libvirt's migrations, between
 * two hosts.
 */
import { type Command, Option } from 'commander';
import type { FetchAgentOwnership } from '../../actors/relay/gate.ts';
import type { ForwardingRule, StartRelayOptions } from '../../actors/relay/start.ts';
import type { SocketAddress } from '../../ports/local-sockets.ts';
import type { HostPort } from '../../ports/transport.ts';
import { formatEndpoint, parseEndpoint, parseEndpoints } from '../../protocols/relay/endpoint.ts';
import {
  ENCODE_CHOICES,
  RELAY_DEFAULTS,
  type RelaySettings,
} from '../../protocols/relay/settings.ts';
import { DwcpError } from '../../util/errors.ts';
import { parseBytes } from '../../util/units.ts';
import { withAgent } from '../agent-connection.ts';
import { addCommand, type JsonOption, printResult } from '../output.ts';
import type { RelayIdentityOptions } from '../relay-credentials.ts';

interface RelayCommandOptions extends JsonOption, RelayIdentityOptions {
  readonly listen: string;
  readonly peer: readonly string[];
  readonly forward: readonly string[];
  readonly accept: readonly string[];
  readonly encode: RelaySettings['encode'];
  readonly cache?: string;
  readonly cacheSize: string;
  readonly maxBandwidth: string;
  readonly user?: string;
  readonly handshakeTimeout: string;
  readonly gate?: string;
  readonly maxCut: string;
}

const TIMEOUT_SECONDS_MAX = 86_400;
const EXAMPLE_COMMAND =
  'dwcp relay --identity ./dwcp-keys/h1/h1.pem --listen 10.9.0.1:7100 --peer h2=10.9.0.2:7100 --forward /run/dwcp/ram=h2';

export function addRelayCommand(program: Command): void {
  addCommand(
    program,
    'relay',
    "tunnel libvirt's migrations to a relay on another host; needs no cluster",
    EXAMPLE_COMMAND,
  )
    .requiredOption(
      '--identity <file>',
      'certificate from "dwcp keys issue", with its key and ca.pem in the same directory',
    )
    .option(
      '--crl <file>',
      "the CA's revocation list (default: crl.pem beside the certificate, if it exists)",
    )
    .option('--revoked <file>', 'host names and serial numbers to refuse, one per line')
    .requiredOption('--listen <address>', 'HOST:PORT on which other relays connect')
    .option(
      '--peer <peer>',
      'NAME=HOST:PORT of another relay; may be repeated',
      appendOptionValue,
      [],
    )
    .option(
      '--forward <forward>',
      'LOCAL=PEER[=REMOTE], each end a socket path, HOST:PORT or HOST:PORT-PORT; may be repeated',
      appendOptionValue,
      [],
    )
    .option(
      '--accept <place>',
      'a local address that other relays may connect to; may be repeated',
      appendOptionValue,
      [],
    )
    .addOption(
      new Option('--encode <when>', 'compress, skip known pages and acknowledge disk writes early')
        .choices(ENCODE_CHOICES)
        .default(RELAY_DEFAULTS.encode),
    )
    .option('--cache <dir>', 'cache received pages here, so that they need not be sent again')
    .option('--cache-size <size>', 'size limit of the cache', '8GiB')
    .option(
      '--max-bandwidth <rate>',
      'limit per peer after encoding, such as 50MiB/s; 0 for no limit',
      '0',
    )
    .option(
      '--user <user>',
      'the user that QEMU runs as (default for a root relay: libvirt-qemu or qemu)',
    )
    .option(
      '--handshake-timeout <seconds>',
      'timeout for a silent connection or an NBD handshake; auto is 2.5 s plus 15 round trips, at most 5 s',
      'auto',
    )
    .option(
      '--max-cut <seconds>',
      'how long connections wait for a link that is down',
      `${RELAY_DEFAULTS.maxCutMs / 1000}`,
    )
    .option(
      '--gate <file>',
      "this host's agent.yaml: refuse VMs that another host of the cluster owns",
    )
    .action(runRelay);
}

async function runRelay(options: RelayCommandOptions): Promise<void> {
  const relayOptions = await resolveRelayOptions(options);
  const { pino } = await import('pino');
  const { loadRelayCredentials, watchRelayCredentials } = await import('../relay-credentials.ts');
  const credentials = loadRelayCredentials(options);
  const name = credentials.identity.nodeId;
  const logger = pino({ base: { relay: name } }, pino.destination({ dest: 2, sync: true }));
  watchRelayCredentials(credentials, logger);
  const { startRelay } = await import('../../actors/relay/start.ts');
  const relay = await startRelay({
    ...relayOptions,
    identity: credentials,
    log: (fields, message) => logger.info(fields, message),
  });
  const { controlPort } = relay.ports;
  const forwardLines = relayOptions.forwards.map(({ from, peer, to }) => {
    return `${formatEndpoint(from)} is forwarded to ${formatEndpoint(to)} on ${peer}`;
  });
  printResult(
    options,
    { type: 'ready', relay: name, controlPort },
    [`the relay ${name} is ready on port ${controlPort}`, ...forwardLines].join('\n'),
  );
  await new Promise((resolve) => {
    for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, resolve);
  });
  await relay.stop();
  process.exit(0);
}

async function resolveRelayOptions(
  options: RelayCommandOptions,
): Promise<Omit<StartRelayOptions, 'identity' | 'log'>> {
  const { cache, cacheSize } = options;
  return {
    listen: parseHostPortOption(options.listen, 'listen', 0),
    peers: options.peer.map((text) => {
      const [id = '', address = ''] = splitAtEquals(text, 'peer');
      return { id, address: parseHostPortOption(address, 'peer', 1) };
    }),
    forwards: options.forward.flatMap(parseForwards),
    accept: options.accept.flatMap((text) => parseEndpointsOption(text, 'accept')),
    cache: cache === undefined ? null : { dir: cache, maxBytes: parseBytes(cacheSize) },
    uid: await resolveAllowedUid(options.user),
    gate: options.gate === undefined ? null : await createOwnershipFetcher(options.gate),
    settings: {
      encode: options.encode,
      maxBytesPerSec: parseBytes(options.maxBandwidth),
      handshakeTimeoutMs:
        options.handshakeTimeout === 'auto'
          ? 'auto'
          : parseSecondsAsMs(options.handshakeTimeout, 'handshake-timeout'),
      maxCutMs: parseSecondsAsMs(options.maxCut, 'max-cut'),
    },
  };
}

async function createOwnershipFetcher(config: string): Promise<FetchAgentOwnership> {
  // Load the configuration now, so that a bad file fails at startup and not at the first migration.
  // No request is sent, so the agent may start later.
  await withAgent({ config }, () => Promise.resolve());
  return () => withAgent({ config }, (client) => client.status());
}

async function resolveAllowedUid(user: string | undefined): Promise<number | null> {
  const { QEMU_USERS, uidOf } = await import('../../transports/socket-owners.ts');
  if (user === undefined) {
    if (process.geteuid?.() !== 0) return null;
    return QEMU_USERS.map(uidOf).find((uid) => uid !== null) ?? null;
  }
  const uid = uidOf(user);
  if (uid === null) throw invalidOptionError('user', user, 'a user of this host');
  return uid;
}

function parseSecondsAsMs(text: string, option: string): number {
  const seconds = Number(text);
  if (seconds > 0 && seconds <= TIMEOUT_SECONDS_MAX) return Math.ceil(seconds * 1000);
  throw invalidOptionError(
    option,
    text,
    `a number of seconds above 0 and up to ${TIMEOUT_SECONDS_MAX}`,
  );
}

const appendOptionValue = (value: string, all: readonly string[]): readonly string[] => [
  ...all,
  value,
];

function parseForwards(text: string): readonly ForwardingRule[] {
  const [localSpec = '', peer = '', remoteSpec = localSpec] = splitAtEquals(text, 'forward');
  const [sources, targets] = [
    parseEndpointsOption(localSpec, 'forward'),
    parseEndpointsOption(remoteSpec, 'forward'),
  ];
  if (sources.length !== targets.length)
    throw invalidOptionError('forward', text, 'a pair of port ranges of equal length');
  return sources.map((from, index) => ({ from, peer, to: targets[index] ?? from }));
}

function splitAtEquals(text: string, option: string): readonly string[] {
  const parts = text.split('=');
  if (parts.length >= 2 && parts.every((part) => part !== '')) return parts;
  throw invalidOptionError(option, text, option === 'peer' ? 'NAME=HOST:PORT' : 'LOCAL=PEER');
}

function parseEndpointsOption(text: string, option: string): readonly SocketAddress[] {
  const endpoints = parseEndpoints(text);
  if (endpoints !== null) return endpoints;
  throw invalidOptionError(
    option,
    text,
    'a path such as /run/dwcp/ram, HOST:PORT or HOST:PORT-PORT',
  );
}

function parseHostPortOption(text: string, option: string, portMin: number): HostPort {
  const endpoint = text.endsWith(':0') ? parseEndpoint(`${text}1`) : parseEndpoint(text);
  if (endpoint === null || 'path' in endpoint) throw invalidOptionError(option, text, 'HOST:PORT');
  const port = text.endsWith(':0') ? 0 : endpoint.port;
  if (port < portMin)
    throw invalidOptionError(option, text, 'HOST:PORT with a port from 1 to 65535');
  return { host: endpoint.host, port };
}

function invalidOptionError(option: string, text: string, expectedFormat: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `--${option} "${text}" is not ${expectedFormat}`, {
    hint: `For example: ${EXAMPLE_COMMAND}`,
  });
}
