/** The host's routes, which outlive the agent. */
import { execFile } from 'node:child_process';
import { mkdirSync, readdirSync } from 'node:fs';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { promisify } from 'node:util';

export interface Network {
  /** The VMs that have a route here. */
  routed(): string[];
  route(vm: string, address: string): Promise<void>;
  unroute(vm: string): void;
  /** Tells the site's router that this host serves the pool. Only one host may do so at a time. */
  announce(): void;
}

/** Routes each address to `device`. A file for each VM in `directory` records which is whose. */
export function kernelNetwork(device: string, directory: string): Network {
  const ip = (...args: string[]) => promisify(execFile)('ip', args);
  // Changes keep their order, because a VM may come back right after it left.
  let last: Promise<unknown> = Promise.resolve();
  const inOrder = (change: () => Promise<void>): Promise<void> => {
    const done = last.then(change);
    last = done.catch((error) => console.error(error.message));
    return done;
  };
  mkdirSync(directory, { recursive: true });
  return {
    routed: () => readdirSync(directory),
    route: (vm, address) =>
      inOrder(async () => {
        await writeFile(`${directory}/${vm}`, address);
        await ip('route', 'replace', address, 'dev', device);
      }),
    unroute: (vm) =>
      void inOrder(async () => {
        const address = await readFile(`${directory}/${vm}`, 'utf8').catch(() => '');
        if (address) await ip('route', 'flush', 'exact', address);
        await rm(`${directory}/${vm}`, { force: true });
      }),
    // This depends on the site, which may use BGP or proxy ARP.
    announce: () => {},
  };
}
