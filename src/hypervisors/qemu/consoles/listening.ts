/** Where the consoles of a running QEMU listen, which `to=` and the monitor can change. */
import { nullIfQemuRefused } from '../../../protocols/vmm/machine.ts';
import { type CommandOption, readCommandLine, writeCommandLine } from '../../vmm/command-line.ts';
import { isLoopback, isWildcard } from '../../vmm/host/addresses.ts';
import { qomChildrenOf } from '../../vmm/inventory.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { type Endpoint, formatEndpoint, parseConsoleOption } from './arguments.ts';

interface VncListener {
  readonly host: string;
  readonly service: string;
  readonly family: string;
  readonly websocket: boolean;
}

interface VncDisplay {
  readonly id: string;
  readonly server: readonly VncListener[];
  /** QEMU named only the display's first address, and so no websocket. */
  readonly isPartial?: true;
}

interface SpiceServer {
  readonly host?: string;
  readonly port?: number;
  readonly 'tls-port'?: number;
}

const FIRST_CONSOLE_PATH = '/backend/console[0]';

/** The consoles are read every few seconds, and a command line never changes. */
const consoleProtocolsByArgs = new WeakMap<readonly string[], readonly string[]>();

/** The consoles as URLs, such as `vnc://10.0.0.2:5901`. */
export async function readConsoleUrls(
  qmp: QmpClient,
  args: readonly string[],
): Promise<readonly string[]> {
  const protocols =
    consoleProtocolsByArgs.get(args) ??
    readCommandLine(args).flatMap((option) => parseConsoleOption(option)?.protocol ?? []);
  consoleProtocolsByArgs.set(args, protocols);
  const urls: string[] = [];
  const displays = protocols.includes('VNC') ? await readVncDisplays(qmp) : [];
  for (const { host, service, family, websocket } of displays.flatMap(({ server }) => server)) {
    const scheme = websocket ? 'ws' : 'vnc';
    if (family === 'unix') urls.push(`${scheme}+unix://${service}`);
    else urls.push(`${scheme}://${formatEndpoint({ host, port: Number(service) })}`);
  }
  if (!protocols.includes('SPICE')) return urls;
  const { host = '', port, 'tls-port': tlsPort } = await qmp.ask<SpiceServer>('query-spice');
  if (host.startsWith('/')) return [...urls, `spice+unix://${host}`];
  const formatAddress = (to: number): string =>
    formatEndpoint({ host: host.replace('*', '0.0.0.0'), port: to });
  if (port) urls.push(`spice://${formatAddress(port)}`);
  if (tlsPort) urls.push(`spice+tls://${formatAddress(tlsPort)}`);
  return urls;
}

/** Rewrites each VNC display to where it listens now. */
export async function withCurrentVncEndpoints(
  qmp: QmpClient,
  args: readonly string[],
): Promise<readonly string[]> {
  const options = readCommandLine(args);
  if (!options.some((option) => parseConsoleOption(option)?.protocol === 'VNC')) return args;
  const displays = await readVncDisplays(qmp);
  const consoleIds = options.map((option) => parseConsoleOption(option)?.id);
  // QEMU lists its displays in the order of the command line.
  const unnamedDisplays = displays.filter(({ id }) => !consoleIds.includes(id));
  const withCurrentEndpoints = (option: CommandOption): CommandOption => {
    const configuredConsole = parseConsoleOption(option);
    if (configuredConsole?.protocol !== 'VNC') return option;
    const display =
      displays.find(({ id }) => id === configuredConsole.id) ?? unnamedDisplays.shift();
    if (display === undefined) return option;
    const tcpListeners = display.server.filter(({ family }) => family.startsWith('ipv'));
    const [main, extra] = [
      listeningEndpointOf(configuredConsole.mainEndpoint, tcpListeners, false),
      display.isPartial
        ? configuredConsole.secondaryEndpoint
        : listeningEndpointOf(configuredConsole.secondaryEndpoint, tcpListeners, true),
    ] as const;
    const isSame =
      JSON.stringify([main, extra]) ===
      JSON.stringify([configuredConsole.mainEndpoint, configuredConsole.secondaryEndpoint]);
    return isSame ? option : configuredConsole.at(main, extra);
  };
  return writeCommandLine(options.map(withCurrentEndpoints));
}

/**
 * QEMU 10.0 aborts in `query-vnc-servers` if a display shows a console that belongs to no device,
 * such as a serial port's. `query-vnc` is safe, but knows only the first display's first address.
 */
async function readVncDisplays(qmp: QmpClient): Promise<readonly VncDisplay[]> {
  if (await isDefaultConsoleSafeToQuery(qmp)) return qmp.ask('query-vnc-servers');
  const first = await qmp.ask<VncListener & { readonly enabled: boolean }>('query-vnc');
  return first.enabled
    ? [{ id: '', server: [{ ...first, websocket: false }], isPartial: true }]
    : [];
}

/** A display shows QEMU's first console, unless it names a video card. */
async function isDefaultConsoleSafeToQuery(qmp: QmpClient): Promise<boolean> {
  const backends = await qomChildrenOf(qmp, '/backend').catch(nullIfQemuRefused);
  if (backends?.some(({ path }) => path === FIRST_CONSOLE_PATH) === false) return true;
  const device = qmp.ask<string>('qom-get', { path: FIRST_CONSOLE_PATH, property: 'device' });
  return Boolean(await device.catch(nullIfQemuRefused));
}

function listeningEndpointOf(
  configuredEndpoint: Endpoint | null,
  all: readonly VncListener[],
  isWebsocket: boolean,
): Endpoint | null {
  const listeners = all.filter(({ websocket }) => websocket === isWebsocket);
  const first = listeners.find(({ family }) => family === 'ipv4') ?? listeners[0];
  if (first === undefined) return null;
  // These two names stand for an address of each family, so they are kept while they still apply.
  const isAsConfigured =
    (configuredEndpoint?.host === '' && isWildcard(first.host)) ||
    (configuredEndpoint?.host === 'localhost' && isLoopback(first.host));
  return {
    host: isAsConfigured ? configuredEndpoint.host : first.host,
    port: Number(first.service),
  };
}
