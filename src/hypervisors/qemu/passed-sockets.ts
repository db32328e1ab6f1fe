/**
 * Sends commands to a QEMU that cannot enter its run directory. Where a command names a socket
 * there, the agent opens the socket and passes its descriptor instead.
 */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { renameSync, rmSync } from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import type { QmpArguments } from '../../ports/vmm/process.ts';
import { descriptorOf } from '../../util/socket-descriptor.ts';
import type { Qmp } from '../vmm/qmp.ts';

/** Descriptors of one name replace each other, so QEMU keeps at most one that it did not use. */
const PASSED_FD_NAME = 'dwcp-passed';

/** Wraps the answer to a command that has been sent, so that awaiting it does not wait for QEMU. */
interface SentCommand {
  readonly answer: Promise<unknown>;
}

export class SocketPassingQmp {
  readonly #runDirectory: string;
  #queueTail: Promise<unknown> = Promise.resolve();
  #incomingServer: Server | null = null;

  constructor(runDirectory: string) {
    this.#runDirectory = runDirectory;
  }

  /** Commands keep their order: a `migrate_cancel` must not overtake its `migrate`. */
  ask(qmp: Qmp, command: string, args: QmpArguments): Promise<unknown> {
    const sent = this.#queueTail.then(() => this.#send(qmp, command, args));
    this.#queueTail = sent.catch(() => {});
    return sent.then(({ answer }) => answer);
  }

  close(): void {
    this.#incomingServer?.close();
    this.#incomingServer = null;
  }

  async #send(qmp: Qmp, command: string, args: QmpArguments): Promise<SentCommand> {
    const path = /^unix:(.+)$/s.exec(String(args['uri']))?.[1];
    if (command === 'migrate' && path !== undefined) {
      const socket = connect(path);
      await once(socket, 'connect');
      await passSocket(qmp, socket).finally(() => socket.destroy());
      return { answer: askWithDescriptor(qmp, command, { ...args, uri: `fd:${PASSED_FD_NAME}` }) };
    }
    if (command === 'migrate-incoming' && path !== undefined) {
      await this.#listenForMigrationStream(qmp, path, args);
      return { answer: Promise.resolve({}) };
    }
    if (command === 'nbd-server-start')
      return { answer: Promise.resolve(await this.#startNbdServer(qmp)) };
    if (command === 'nbd-server-stop') {
      // QEMU cannot remove the socket, whose presence means that the server may run.
      return { answer: qmp.ask(command, args).finally(() => this.#removeNbdSocket()) };
    }
    return { answer: qmp.ask(command, args) };
  }

  /** QEMU takes only a connected descriptor for a migration, so the agent accepts in its place. */
  async #listenForMigrationStream(qmp: Qmp, path: string, args: QmpArguments): Promise<void> {
    this.close();
    const server = await this.#listen(path);
    this.#incomingServer = server;
    server.once('connection', (socket) => {
      this.close();
      const uri = `fd:${PASSED_FD_NAME}`;
      passSocket(qmp, socket)
        .finally(() => socket.destroy())
        .then(() => qmp.ask('migrate-incoming', { ...args, uri }))
        // Before 9.1, QEMU refuses `exit-on-error`.
        .catch(() => askWithDescriptor(qmp, 'migrate-incoming', { uri }))
        // The connection is closed now, which fails the migration.
        .catch(() => {});
    });
  }

  async #startNbdServer(qmp: Qmp): Promise<unknown> {
    const server = await this.#listen(this.#nbdPath());
    try {
      await passSocket(qmp, server).finally(() => server.close());
      const addr = { type: 'fd', data: { str: PASSED_FD_NAME } };
      return await askWithDescriptor(qmp, 'nbd-server-start', { addr });
    } catch (error) {
      this.#removeNbdSocket();
      throw error;
    }
  }

  /** Listens under a passing name, because closing a server removes the path that it was bound to. */
  async #listen(path: string): Promise<Server> {
    const temporaryPath = join(this.#runDirectory, randomBytes(4).toString('hex'));
    const server = createServer({ pauseOnConnect: true }).unref();
    await once(server.listen(temporaryPath), 'listening');
    try {
      renameSync(temporaryPath, path);
    } catch (error) {
      server.close();
      throw error;
    }
    return server;
  }

  #nbdPath(): string {
    return join(this.#runDirectory, 'nbd');
  }

  #removeNbdSocket(): void {
    rmSync(this.#nbdPath(), { force: true });
  }
}

function passSocket(qmp: Qmp, socket: Socket | Server): Promise<unknown> {
  socket.on('error', () => {});
  return qmp.passDescriptor(PASSED_FD_NAME, descriptorOf(socket));
}

/** If QEMU refuses the command, it must close the descriptor, or the other end would wait for it. */
async function askWithDescriptor(qmp: Qmp, command: string, args: QmpArguments): Promise<unknown> {
  try {
    return await qmp.ask(command, args);
  } catch (error) {
    await qmp.ask('closefd', { fdname: PASSED_FD_NAME }).catch(() => {});
    throw error;
  }
}
