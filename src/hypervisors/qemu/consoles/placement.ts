/** Moves a VM's consoles to addresses of this host, and to ports that are free here. */
import type { RemarkList } from '../../../protocols/migration/remarks.ts';
import { DwcpError } from '../../../util/errors.ts';
import { type CommandOption, readCommandLine, writeCommandLine } from '../../vmm/command-line.ts';
import { isLoopback, isTaken, ownAddress } from '../../vmm/host/addresses.ts';
import { consoleOf, type Endpoint, formatEndpoint, VNC_BASE_PORT } from './arguments.ts';

const PORTS_TRIED = 1000;
const PORT_MAX = 65_535;

/** The ports of QEMUs that are still starting, such as those of one evacuation. */
const reserved = new Set<number>();

interface ConsoleRequest {
  readonly vm: string;
  readonly args: readonly string[];
  /** Learns where the consoles listen. */
  readonly remarks?: RemarkList;
}

/** Calls `launch` with the rewritten arguments, and keeps their ports from other VMs until it ends. */
export async function withConsoles<T>(
  { vm, args, remarks }: ConsoleRequest,
  launch: (args: readonly string[]) => Promise<T>,
): Promise<T> {
  const placement = new ConsolePlacement(vm, remarks ?? null);
  try {
    return await launch(await placement.place(args));
  } finally {
    placement.release();
  }
}

class ConsolePlacement {
  readonly #vm: string;
  readonly #remarks: RemarkList | null;
  readonly #ports: number[] = [];

  constructor(vm: string, remarks: RemarkList | null) {
    this.#vm = vm;
    this.#remarks = remarks;
  }

  async place(args: readonly string[]): Promise<readonly string[]> {
    const options = readCommandLine(args);
    const placed: CommandOption[] = [];
    for (const option of options) placed.push(await this.#placeOption(option));
    return placed.every((option, at) => option === options[at]) ? args : writeCommandLine(placed);
  }

  release(): void {
    for (const port of this.#ports.splice(0)) reserved.delete(port);
  }

  async #placeOption(option: CommandOption): Promise<CommandOption> {
    const typed = consoleOf(option);
    if (typed === null) return option;
    const second = typed.protocol === 'VNC' ? 'VNC websocket' : 'SPICE TLS port';
    const main = typed.main && (await this.#placeEndpoint(`${typed.protocol} console`, typed.main));
    const extra = typed.extra && (await this.#placeEndpoint(second, typed.extra));
    if (main === typed.main && extra === typed.extra) return option;
    if (typed.hasMoreAddresses)
      this.#remarks?.warn('of the addresses of the VNC console, only the last one is kept');
    return typed.at(main, extra);
  }

  async #placeEndpoint(what: string, wanted: Endpoint): Promise<Endpoint> {
    const host = await ownAddress(wanted.host);
    const found = { host, port: await this.#freePort(what, host, wanted.port) };
    const display = what === 'VNC console' ? ` (display :${found.port - VNC_BASE_PORT})` : '';
    const place = host === '' ? `port ${found.port}` : formatEndpoint(found);
    const fact = `the ${what} listens on ${place}${display} at the destination`;
    const reasons = [
      ...(found.port === wanted.port ? [] : [`port ${wanted.port} is taken`]),
      ...(isLoopback(host) && host !== wanted.host
        ? [`that host has no address in the network of ${wanted.host}`]
        : []),
    ];
    if (reasons.length === 0) this.#remarks?.note(`console ${this.#ports.length}`, fact);
    else this.#remarks?.warn(`${fact}, because ${reasons.join(' and ')}`);
    return host === wanted.host && found.port === wanted.port ? wanted : found;
  }

  async #freePort(what: string, host: string, first: number): Promise<number> {
    const last = Math.min(first + PORTS_TRIED - 1, PORT_MAX);
    for (let port = first; port <= last; port += 1) {
      if (reserved.has(port)) continue;
      reserved.add(port);
      if (await isTaken(host, port)) reserved.delete(port);
      else {
        this.#ports.push(port);
        return port;
      }
    }
    const problem = `no port from ${first} to ${last} is free for the ${what} of "${this.#vm}"`;
    throw new DwcpError('ERR_DWCP_LISTEN', problem, { hint: 'Give the console another port.' });
  }
}
