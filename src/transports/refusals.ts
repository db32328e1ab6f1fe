import type { RefusedConnections } from '../ports/transport.ts';
import type { DwcpError } from '../util/errors.ts';

const REPORT_INTERVAL_MS = 1000;

interface RefusalBatch {
  count: number;
  error: DwcpError;
}

/**
 * Rate-limits reports of refused connections. The first refusal with each error code is reported at
 * once and later ones are batched, so that a flood logs one line per code and second.
 */
export class RefusalReporter {
  readonly #onRefused: (refused: RefusedConnections) => void;
  /**
   * The refusals not yet reported, by error code. Null if a report was made within the last second
   * and no refusal has followed it.
   */
  readonly #unreportedByCode = new Map<string, RefusalBatch | null>();

  constructor(onRefused: (refused: RefusedConnections) => void) {
    this.#onRefused = onRefused;
  }

  add(error: DwcpError): void {
    const batch = this.#unreportedByCode.get(error.code);
    if (batch === undefined) this.#report({ count: 1, error });
    else this.#unreportedByCode.set(error.code, { count: (batch?.count ?? 0) + 1, error });
  }

  #report(refused: RefusedConnections): void {
    const { code } = refused.error;
    this.#unreportedByCode.set(code, null);
    setTimeout(() => {
      const batch = this.#unreportedByCode.get(code);
      this.#unreportedByCode.delete(code);
      if (batch) this.#report(batch);
    }, REPORT_INTERVAL_MS).unref();
    this.#onRefused(refused);
  }
}
