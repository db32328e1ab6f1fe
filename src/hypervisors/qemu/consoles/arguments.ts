/** The TCP ports on which a QEMU command line offers VNC and SPICE. */
import { type CommandOption, Settings } from '../../vmm/command-line.ts';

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
  readonly password: 'command line' | 'monitor' | null;
  /** Null if the console listens on no TCP port. For SPICE with TLS only, that port. */
  readonly main: Endpoint | null;
  /** VNC's websocket, or SPICE's second port for TLS. */
  readonly extra: Endpoint | null;
  /** It names further addresses, which `at` drops. */
  readonly hasMoreAddresses: boolean;
  /** The same option, listening elsewhere. */
  at(main: Endpoint | null, extra: Endpoint | null): CommandOption;
}

export function consoleOf(option: CommandOption): ConsoleOption | null {
  const { name, value } = option;
  if (value === null) return null;
  if (name === 'spice') return spiceOf(value);
  if (name === 'vnc') return vncOf(value);
  return name === 'display' && value.startsWith('vnc=') ? vncOf(value.slice('vnc='.length)) : null;
}

export function formatEndpoint({ host, port }: Endpoint): string {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`;
}

function vncOf(value: string): ConsoleOption {
  const settings = Settings.read(value, 'vnc');
  const display = settings.isOn('reverse') ? null : endpointOf(settings.get('vnc'));
  const main = display && { ...display, port: VNC_BASE_PORT + display.port };
  const extra = websocketOf(settings, main);
  return {
    protocol: 'VNC',
    id: settings.get('id'),
    password: passwordOf(settings.has('password-secret'), settings.isOn('password')),
    main,
    extra,
    hasMoreAddresses: ['vnc', 'websocket'].some(
      (key) => settings.entries().filter(([name]) => name === key).length > 1,
    ),
    at: (to, websocket) => {
      const kept = main === null ? settings.get('vnc') : 'none';
      const address = to ? formatEndpoint({ ...to, port: to.port - VNC_BASE_PORT }) : kept;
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

function websocketOf(settings: Settings, main: Endpoint | null): Endpoint | null {
  const value = settings.get('websocket');
  // By default, a display's websocket is 200 below its port.
  if (settings.isOn('websocket') || value === '') return main && { ...main, port: main.port - 200 };
  if (value !== null && /^\d+$/.test(value)) return { host: main?.host ?? '', port: Number(value) };
  return endpointOf(value);
}

function spiceOf(value: string): ConsoleOption {
  // This option has no implied first key, so a leading bare word is a flag.
  const settings = Settings.read(`_,${value}`, '_').with({ _: null });
  const host = settings.get('addr') ?? '';
  const keys = ['port', 'tls-port'].filter((key) => Number(settings.get(key)) > 0);
  const [main = null, extra = null] = keys.map((key) => ({
    host,
    port: Number(settings.get(key)),
  }));
  const hasOtherLogin = settings.isOn('disable-ticketing') || settings.isOn('sasl');
  const hasPassword = ['password', 'password-secret'].some((key) => settings.get(key) !== null);
  return {
    protocol: 'SPICE',
    id: null,
    password: hasOtherLogin ? null : passwordOf(hasPassword, true),
    main,
    extra,
    hasMoreAddresses: false,
    at: (...to) => {
      const ports = keys.map((key, index) => [key, to[index]?.port ?? null]);
      const changes = {
        ...Object.fromEntries(ports),
        ...(to[0]?.host ? { addr: to[0].host } : {}),
      };
      return { name: 'spice', value: String(settings.with(changes)) };
    },
  };
}

function passwordOf(isGiven: boolean, isRequired: boolean): ConsoleOption['password'] {
  if (isGiven) return 'command line';
  return isRequired ? 'monitor' : null;
}

function endpointOf(text: string | null): Endpoint | null {
  const [, host, port] = /^(?!unix:)\[?(.*?)\]?:(\d+)$/.exec(text ?? '') ?? [];
  return host === undefined ? null : { host, port: Number(port) };
}
