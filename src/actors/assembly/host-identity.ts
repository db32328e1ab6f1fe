/** A running node's certificates: their expiry, their renewal, and changes to their files. */
import type { Logger } from 'pino';
import type { Credentials } from '../../identity/credentials.ts';
import { expiringSoon } from '../../identity/expiry.ts';
import type { Renewal } from '../../identity/online/renewal.ts';
import { watchRevoked } from '../../identity/revocation-watch.ts';
import type { Expiry } from '../../ports/expiry.ts';
import type { NodeView } from '../view/view.ts';
import { sharedCgroupWarnings } from './shared-cgroup.ts';

const WARN_EVERY_MS = 86_400_000;

export interface HostIdentity {
  warnings(): readonly string[];
  expiries(): readonly Expiry[];
  reload(): void;
}

export class IdentityOnDisk implements HostIdentity {
  readonly #credentials: Credentials;
  readonly #sharedGroup: () => string | null;
  #renewal: Renewal | undefined;
  #endWatch: () => void = () => {};

  constructor(credentials: Credentials, sharedGroup: () => string | null) {
    this.#credentials = credentials;
    this.#sharedGroup = sharedGroup;
  }

  warnings(): readonly string[] {
    return [
      ...expiringSoon(this.#credentials),
      ...(this.#renewal?.warnings() ?? []),
      ...sharedCgroupWarnings(this.#sharedGroup()),
    ];
  }

  expiries(): readonly Expiry[] {
    return this.#credentials.expiries;
  }

  reload(): void {
    this.#credentials.reload();
  }

  /** Logs the warnings once a day, and reloads the revocation files when they change. */
  watch({ events$ }: NodeView, logger: Logger | undefined, renewal: Renewal | undefined): void {
    this.#renewal = renewal;
    const warn = (): void => {
      for (const warning of this.warnings()) logger?.warn(warning);
    };
    warn();
    const timer = setInterval(warn, WARN_EVERY_MS).unref();
    const endWatch = watchRevoked(this.#credentials, (error) => {
      if (error === null) return events$.next({ type: 'identity', read: 'revoked' });
      const what = 'the changed revocation list is invalid; the previous one stays in use';
      logger?.error({ err: error }, what);
      events$.next({ type: 'fault', error });
    });
    this.#endWatch = () => {
      clearInterval(timer);
      endWatch();
      renewal?.stop();
    };
  }

  stopWatching(): void {
    this.#endWatch();
  }
}
