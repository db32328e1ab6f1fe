/** The TCP ports on which a QEMU command line offers VNC and SPICE. */
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';

export const VNC_BASE_PORT = 5900;

export interface Endpoint {
  /** An address without brackets, or a name. Empty for every address of the host. */
  readonly host: string;
  readonly port: number;
}

/** A `-vnc`, `-display vnc=` or `-spice` option. */
export interface ConsoleOption {
  readonly protocol: 'VNC' | 'SPICE';
  /** QEMU's name for a VNC display. */
  readonly id: string | null;
  /** Where its first password comes from. Until it has one, QEMU lets nobody in. */
  readonly passwordSource: 'command line' | 'monitor' | null;
  /** Null if the console listens on no TCP port. For SPICE with TLS only, that port. */
  readonly mainEndpoint: Endpoint | null;
  /** VNC's websocket, or SPICE's second port for TLS. */
  readonly secondaryEndpoint: Endpoint | null;
  /** It names further addresses, which `at` drops. */
  readonly hasExtraListenAddresses: boolean;
  /** The same option, listening elsewhere. */
  at(main: Endpoint | null, extra: Endpoint | null): CommandOption;
}

export function parseConsoleOption(option: CommandOption): ConsoleOption | null {
  const { name, value } = option;
  if (value === null) return null;
  if (name === 'spice') return parseSpiceOption(value);
  if (name === 'vnc') return parseVncOption(value);
  return name === 'display' && value.startsWith('vnc=')
    ? parseVncOption(value.slice('vnc='.length))
    : null;
}

export function formatEndpoint({ host, port }: Endpoint): string {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`;
}

function parseVncOption(value: string): ConsoleOption {
  const settings = OptionSettings.read(value, 'vnc');
  const display = settings.isOn('reverse') ? null : parseEndpoint(settings.get('vnc'));
  const main = display && { ...display, port: VNC_BASE_PORT + display.port };
  const extra = websocketEndpointOf(settings, main);
  return {
    protocol: 'VNC',
    id: settings.get('id'),
    passwordSource: passwordSourceOf(settings.has('password-secret'), settings.isOn('password')),
    mainEndpoint: main,
    secondaryEndpoint: extra,
    hasExtraListenAddresses: ['vnc', 'websocket'].some(
      (key) => settings.entries().filter(([name]) => name === key).length > 1,
    ),
    at: (to, websocket) => {
      const nonTcpAddress = main === null ? settings.get('vnc') : 'none';
      const address = to ? formatEndpoint({ ...to, port: to.port - VNC_BASE_PORT }) : nonTcpAddress;
      // `to=` would let QEMU move on from the ports that were chosen.
      const rest = settings
        .with({ vnc: null, to: null })
        .with(extra || websocket ? { websocket: websocket && formatEndpoint(websocket) } : {});
      // The address stays in front, where QEMU would take a bare flag such as `password` for it.
      const parts = [address?.replaceAll(',', ',,'), String(rest)];
      return { name: 'vnc', value: parts.filter(Boolean).join(',') };
    },
  };
}

function websocketEndpointOf(settings: OptionSettings, main: Endpoint | null): Endpoint | null {
  const value = settings.get('websocket');
  // By default, a display's websocket is 200 below its port.
  if (settings.isOn('websocket') || value === '') return main && { ...main, port: main.port - 200 };
  if (value !== null && /^\d+$/.test(value)) return { host: main?.host ?? '', port: Number(value) };
  return parseEndpoint(value);
}

function parseSpiceOption(value: string): ConsoleOption {
  // This option has no implied first key, so a leading bare word is a flag.
  const settings = OptionSettings.read(`_,${value}`, '_').with({ _: null });
  const host = settings.get('addr') ?? '';
  const portKeys = ['port', 'tls-port'].filter((key) => Number(settings.get(key)) > 0);
  const [main = null, extra = null] = portKeys.map((key) => ({
    host,
    port: Number(settings.get(key)),
  }));
  const isTicketingOffOrSasl = settings.isOn('disable-ticketing') || settings.isOn('sasl');
  const hasPassword = ['password', 'password-secret'].some((key) => settings.get(key) !== null);
  return {
    protocol: 'SPICE',
    id: null,
    passwordSource: isTicketingOffOrSasl ? null : passwordSourceOf(hasPassword, true),
    mainEndpoint: main,
    secondaryEndpoint: extra,
    hasExtraListenAddresses: false,
    at: (...to) => {
      const ports = portKeys.map((key, index) => [key, to[index]?.port ?? null]);
      const changes = {
        ...Object.fromEntries(ports),
        ...(to[0]?.host ? { addr: to[0].host } : {}),
      };
      return { name: 'spice', value: String(settings.with(changes)) };
    },
  };
}

function passwordSourceOf(
  isOnCommandLine: boolean,
  isRequired: boolean,
): ConsoleOption['passwordSource'] {
  if (isOnCommandLine) return 'command line';
  return isRequired ? 'monitor' : null;
}

function parseEndpoint(text: string | null): Endpoint | null {
  const [, host, port] = /^(?!unix:)\[?(.*?)\]?:(\d+)$/.exec(text ?? '') ?? [];
  return host === undefined ? null : { host, port: Number(port) };
}
