/** Two QEMUs with a relay between them, which withholds the destination's final SHUT as dwcp does. */
import type { QmpArguments } from '../../src/ports/vmm/process.ts';
import {
  ReturnPathFilter,
  type ReturnPathFilterResult,
} from '../../src/protocols/vmm/return-path.ts';
import { boot, type Client, launch } from './client.ts';
import type { Fixture, LaunchOptions, Socket } from './fixture.ts';

/** At most one page per tenth of a second, so that no pass can finish during a test. */
export const TRICKLE_BYTES_PER_SEC = 100;
/** QEMU's maximum, so the remaining memory always fits in the downtime. */
export const UNLIMITED_DOWNTIME_MS = 2_000_000;

export interface MigrationOptions {
  readonly vm?: LaunchOptions;
  /** Capabilities beside `events` and `return-path`. */
  readonly source?: readonly string[];
  readonly destination?: readonly string[];
  /** The source's parameters. */
  readonly parameters?: QmpArguments;
  /** More arguments of `migrate-incoming`. */
  readonly incoming?: QmpArguments;
}

export class Migration {
  readonly source: Client;
  readonly destination: Client;
  /** The destination's latest message on the return path, and the types of all messages so far. */
  returned: ReturnPathFilterResult | null = null;
  readonly returnedTypes: Set<number> = new Set();
  readonly #returnPath = new ReturnPathFilter();
  readonly #incomingPath: string;
  #sockets: readonly Socket[] = [];

  private constructor(source: Client, destination: Client) {
    this.source = source;
    this.destination = destination;
    this.#incomingPath = source.fixture.newPath();
  }

  /** The source's VM runs, and the destination listens. */
  static async prepare(fixture: Fixture, options: MigrationOptions = {}): Promise<Migration> {
    const source = await boot(fixture, options.vm);
    const destination = await launch(fixture, { ...options.vm, isIncoming: true });
    const migration = new Migration(source, destination);
    await source.enable('events', 'return-path', ...(options.source ?? []));
    await source.ask('migrate-set-parameters', {
      'max-bandwidth': 0,
      'downtime-limit': UNLIMITED_DOWNTIME_MS,
      ...options.parameters,
    });
    const own = options.destination ?? [];
    await destination.enable('events', 'return-path', 'late-block-activate', ...own);
    const uri = `unix:${migration.#incomingPath}`;
    await destination.ask('migrate-incoming', { uri, ...options.incoming });
    return migration;
  }

  /** Resolves when both QEMUs have begun. */
  async start(): Promise<this> {
    const { fixture } = this.source;
    const path = fixture.newPath();
    await fixture.listen(path, (socket) =>
      this.#relay(socket, fixture.connect(this.#incomingPath)),
    );
    await this.source.ask('migrate', { uri: `unix:${path}` });
    await this.source.waitForEvent('active');
    await this.destination.waitForEvent('active');
    return this;
  }

  /**
   * Resolves when the destination has reported loading, both on the return path and by event. The
   * source is still waiting.
   */
  async loaded(): Promise<this> {
    await this.source.fixture.until(() => this.returned?.isVmLoaded === true, 'no SHUT came');
    await this.destination.waitForEvent('completed');
    return this;
  }

  passShut(): void {
    this.#sockets[0]?.write(this.#returnPath.releaseLoadedMessage());
  }

  cut(): void {
    for (const socket of this.#sockets) socket.close();
  }

  #relay(source: Socket, destination: Socket): void {
    this.#sockets = [source, destination];
    source.onData((bytes) => destination.write(bytes));
    destination.onData((bytes) => {
      this.returned = this.#returnPath.push(bytes);
      const forward = Buffer.from(this.returned.bytesToForward);
      for (let at = 0; at < forward.length; at += 4 + forward.readUInt16BE(at + 2)) {
        this.returnedTypes.add(forward.readUInt16BE(at));
      }
      source.write(forward);
    });
  }
}

export async function migrate(fixture: Fixture, options?: MigrationOptions): Promise<Migration> {
  return (await Migration.prepare(fixture, options)).start();
}

/** A migration that stays in its first pass. */
export const SLOW: MigrationOptions = {
  parameters: { 'max-bandwidth': TRICKLE_BYTES_PER_SEC, 'downtime-limit': 0 },
};
