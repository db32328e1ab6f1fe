/** Moves a VM's consoles to addresses of this host, and to ports that are free here. */
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { DwcpError } from '../../../util/errors.ts';
import { type CommandOption, readCommandLine, writeCommandLine } from '../../vmm/command-line.ts';
import { isAddressInUse, isLoopback, localListenAddressFor } from '../../vmm/host/addresses.ts';
import { type Endpoint, formatEndpoint, parseConsoleOption, VNC_BASE_PORT } from './arguments.ts';

const PORT_ATTEMPTS_MAX = 1000;
const PORT_MAX = 65_535;

/** The ports of QEMUs that are still starting, such as those of one evacuation. */
const reservedPorts = new Set<number>();

interface ConsolePortRequest {
  readonly vm: string;
  readonly args: readonly string[];
  /** Learns where the consoles listen. */
  readonly warnings?: WarningCollector;
}

/** Calls `launch` with the rewritten arguments, and keeps their ports from other VMs until it ends. */
export async function withConsolePortsReserved<T>(
  { vm, args, warnings }: ConsolePortRequest,
  launch: (args: readonly string[]) => Promise<T>,
): Promise<T> {
  const placement = new ConsolePortAllocator(vm, warnings ?? null);
  try {
    return await launch(await placement.place(args));
  } finally {
    placement.release();
  }
}

class ConsolePortAllocator {
  readonly #vm: string;
  readonly #warnings: WarningCollector | null;
  readonly #ownReservedPorts: number[] = [];

  constructor(vm: string, warnings: WarningCollector | null) {
    this.#vm = vm;
    this.#warnings = warnings;
  }

  async place(args: readonly string[]): Promise<readonly string[]> {
    const options = readCommandLine(args);
    const optionsWithEndpoints: CommandOption[] = [];
    for (const option of options)
      optionsWithEndpoints.push(await this.#assignConsoleEndpoints(option));
    return optionsWithEndpoints.every((option, at) => option === options[at])
      ? args
      : writeCommandLine(optionsWithEndpoints);
  }

  release(): void {
    for (const port of this.#ownReservedPorts.splice(0)) reservedPorts.delete(port);
  }

  async #assignConsoleEndpoints(option: CommandOption): Promise<CommandOption> {
    const configuredConsole = parseConsoleOption(option);
    if (configuredConsole === null) return option;
    const secondaryLabel =
      configuredConsole.protocol === 'VNC' ? 'VNC websocket' : 'SPICE TLS port';
    const main =
      configuredConsole.mainEndpoint &&
      (await this.#reserveFreeEndpoint(
        `${configuredConsole.protocol} console`,
        configuredConsole.mainEndpoint,
      ));
    const extra =
      configuredConsole.secondaryEndpoint &&
      (await this.#reserveFreeEndpoint(secondaryLabel, configuredConsole.secondaryEndpoint));
    if (main === configuredConsole.mainEndpoint && extra === configuredConsole.secondaryEndpoint)
      return option;
    if (configuredConsole.hasExtraListenAddresses)
      this.#warnings?.warn('of the addresses of the VNC console, only the last one is kept');
    return configuredConsole.at(main, extra);
  }

  async #reserveFreeEndpoint(what: string, requestedEndpoint: Endpoint): Promise<Endpoint> {
    const host = await localListenAddressFor(requestedEndpoint.host);
    const freeEndpoint = {
      host,
      port: await this.#reserveFreePort(what, host, requestedEndpoint.port),
    };
    const display =
      what === 'VNC console' ? ` (display :${freeEndpoint.port - VNC_BASE_PORT})` : '';
    const addressText = host === '' ? `port ${freeEndpoint.port}` : formatEndpoint(freeEndpoint);
    const listeningNote = `the ${what} listens on ${addressText}${display} at the destination`;
    const reasons = [
      ...(freeEndpoint.port === requestedEndpoint.port
        ? []
        : [`port ${requestedEndpoint.port} is taken`]),
      ...(isLoopback(host) && host !== requestedEndpoint.host
        ? [`that host has no address in the network of ${requestedEndpoint.host}`]
        : []),
    ];
    if (reasons.length === 0)
      this.#warnings?.setResultNote(`console ${this.#ownReservedPorts.length}`, listeningNote);
    else this.#warnings?.warn(`${listeningNote}, because ${reasons.join(' and ')}`);
    return host === requestedEndpoint.host && freeEndpoint.port === requestedEndpoint.port
      ? requestedEndpoint
      : freeEndpoint;
  }

  async #reserveFreePort(what: string, host: string, first: number): Promise<number> {
    const last = Math.min(first + PORT_ATTEMPTS_MAX - 1, PORT_MAX);
    for (let port = first; port <= last; port += 1) {
      if (reservedPorts.has(port)) continue;
      reservedPorts.add(port);
      if (await isAddressInUse(host, port)) reservedPorts.delete(port);
      else {
        this.#ownReservedPorts.push(port);
        return port;
      }
    }
    const problem = `no port from ${first} to ${last} is free for the ${what} of "${this.#vm}"`;
    throw new DwcpError('ERR_DWCP_LISTEN', problem, { hint: 'Give the console another port.' });
  }
}
