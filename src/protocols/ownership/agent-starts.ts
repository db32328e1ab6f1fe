/** Each host's latest agent start, which the log records to detect cloned data directories. */

import type { OwnershipRefusal } from '../../ports/ownership/types.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';

export interface HostBoot {
  readonly bootCount: number;
  readonly nonce: string;
}

export class AgentStarts {
  readonly #hostsMax: number;
  #lastBootByHost = new Map<string, HostBoot>();

  constructor(hostsMax: number) {
    this.#hostsMax = hostsMax;
  }

  get(host: string): HostBoot | null {
    return this.#lastBootByHost.get(host) ?? null;
  }

  has(host: string, { bootCount, nonce }: HostBoot): boolean {
    const recorded = this.get(host);
    return recorded?.bootCount === bootCount && recorded.nonce === nonce;
  }

  /**
   * A clone has the same boot count as its original, so whichever starts second is refused. A
   * directory restored from an old backup has too low a count. Returns null on success.
   */
  record(host: string, { bootCount, nonce }: HostBoot): OwnershipRefusal | null {
    const recorded = this.get(host);
    if (recorded !== null && bootCount <= recorded.bootCount) return 'clonedDirectory';
    if (recorded === null && this.#lastBootByHost.size >= this.#hostsMax) return 'full';
    this.#lastBootByHost.set(host, { bootCount, nonce });
    return null;
  }

  /** For hosts that will return with an empty data directory, so that their boot counts start over. */
  forget(isForgotten: (host: string) => boolean): void {
    for (const host of this.#lastBootByHost.keys())
      if (isForgotten(host)) this.#lastBootByHost.delete(host);
  }

  write(writer: ByteWriter): void {
    const sorted = [...this.#lastBootByHost].sort(([a], [b]) => (a < b ? -1 : 1));
    writer.list(sorted, ([host, boot]) =>
      writer.name(host).number(boot.bootCount).name(boot.nonce),
    );
  }

  read(reader: ByteReader): void {
    this.#lastBootByHost = new Map(
      reader.list(() => [reader.name(), { bootCount: reader.number(), nonce: reader.name() }]),
    );
  }
}
