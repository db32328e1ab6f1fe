/** A running node's certificates: their expiry, their renewal, and changes to their files. */
import type { Logger } from 'pino';
import type { Credentials } from '../../identity/credentials.ts';
import { expiryWarnings } from '../../identity/expiry.ts';
import type { CredentialRenewal } from '../../identity/online/renewal.ts';
import { watchRevocationFiles } from '../../identity/revocation-watch.ts';
import type { Expiry } from '../../ports/expiry.ts';
import type { NodeView } from '../view/view.ts';
import { sharedCgroupWarnings } from './shared-cgroup.ts';

const WARNING_REPEAT_INTERVAL_MS = 86_400_000;

export interface HostIdentity {
  warnings(): readonly string[];
  expiries(): readonly Expiry[];
  reload(): void;
}

export class FileBackedHostIdentity implements HostIdentity {
  readonly #credentials: Credentials;
  readonly #sharedCgroupReason: () => string | null;
  #renewal: CredentialRenewal | undefined;
  #stopWatchAndWarnings: () => void = () => {};

  constructor(credentials: Credentials, sharedCgroupReason: () => string | null) {
    this.#credentials = credentials;
    this.#sharedCgroupReason = sharedCgroupReason;
  }

  warnings(): readonly string[] {
    return [
      ...expiryWarnings(this.#credentials),
      ...(this.#renewal?.warnings() ?? []),
      ...sharedCgroupWarnings(this.#sharedCgroupReason()),
    ];
  }

  expiries(): readonly Expiry[] {
    return this.#credentials.expiries;
  }

  reload(): void {
    this.#credentials.reload();
  }

  /** Logs the warnings once a day, and reloads the revocation files when they change. */
  watch(
    { events$ }: NodeView,
    logger: Logger | undefined,
    renewal: CredentialRenewal | undefined,
  ): void {
    this.#renewal = renewal;
    const logWarnings = (): void => {
      for (const warning of this.warnings()) logger?.warn(warning);
    };
    logWarnings();
    const timer = setInterval(logWarnings, WARNING_REPEAT_INTERVAL_MS).unref();
    const stopRevocationWatch = watchRevocationFiles(this.#credentials, (error) => {
      if (error === null) return events$.next({ type: 'identity', read: 'revoked' });
      const what = 'the changed revocation list is invalid; the previous one stays in use';
      logger?.error({ err: error }, what);
      events$.next({ type: 'fault', error });
    });
    this.#stopWatchAndWarnings = () => {
      clearInterval(timer);
      stopRevocationWatch();
      renewal?.stop();
    };
  }

  stopWatching(): void {
    this.#stopWatchAndWarnings();
  }
}
