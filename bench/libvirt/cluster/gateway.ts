/** Lets the lab's own process reach a TCP port on a host, whatever the state of the host's links. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import type { HostPort } from '../../../src/ports/transport.ts';
import type { LabHost } from './host.ts';

const SOCKET = '/run/lab/gateway';
const FORWARDER = `
const [path, host, port] = process.argv.slice(1);
net.createServer((near) => {
  const far = net.connect({ host, port, noDelay: true });
  stream.pipeline(near, far, near, () => {});
}).listen(path, () => console.log('ready'));`;

export interface Gateway {
  /** A loopback address of this machine. */
  readonly address: HostPort;
  /** Call it after each boot of the host. */
  open(): Promise<void>;
  close(): void;
}

export async function startGateway(host: LabHost, target: HostPort): Promise<Gateway> {
  const open = async (): Promise<void> => {
    const command = [process.execPath, '-e', FORWARDER, SOCKET, target.host, `${target.port}`];
    const [program = '', ...args] = [...host.prefix, ...command];
    const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'inherit'], detached: true });
    await Promise.race([once(child.stdout, 'data'), once(child, 'exit')]);
  };
  await open();
  const server = createServer({ noDelay: true }, (near) => {
    if (!host.isOn) return void near.destroy();
    const far = connect(host.file(SOCKET));
    const end = (): void => void [near.destroy(), far.destroy()];
    for (const socket of [near, far]) socket.on('error', end).on('close', end);
    near.pipe(far).pipe(near);
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  const { port } = server.address() as AddressInfo;
  return { address: { host: '127.0.0.1', port }, open, close: () => server.close() };
}
