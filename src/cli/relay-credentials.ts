/** A relay's certificate and revocation files. They are read and reloaded as an agent's are. */
import { dirname, join } from 'node:path';
import type { Logger } from 'pino';
import { reloadIdentity } from '../agent/lifecycle/managed-process.ts';
import { Credentials } from '../identity/credentials.ts';
import { watchRevocationFiles } from '../identity/revocation-watch.ts';

export interface RelayIdentityOptions {
  readonly identity: string;
  readonly crl?: string;
  readonly revoked?: string;
}

export function loadRelayCredentials({
  identity,
  crl,
  revoked,
}: RelayIdentityOptions): Credentials {
  const directory = dirname(identity);
  return Credentials.load({
    certFile: identity,
    keyFile: identity.replace(/\.pem$/, '.key.pem'),
    caFile: join(directory, 'ca.pem'),
    crlFile: crl ?? join(directory, 'crl.pem'),
    isCrlOptional: crl === undefined,
    revokedFile: revoked,
    // The CRL may be an online CA's, which must stay in force and lock nobody out once it expires.
    allowsExpiredCrl: true,
  });
}

/** Reloads the revocation files when they change, and all files on SIGHUP. */
export function watchRelayCredentials(credentials: Credentials, logger: Logger): void {
  const warnAboutCrl = (): void => {
    const list = credentials.revocationList;
    if (list === null) {
      logger.warn("no CRL is checked: copy the CA's crl.pem to the directory of --identity");
    } else if (list.nextUpdateMs <= Date.now()) {
      logger.warn('the CRL has expired, and stays in force: sign a new one with "dwcp keys crl"');
    }
  };
  warnAboutCrl();
  credentials.onChange(warnAboutCrl);
  watchRevocationFiles(credentials, (error) => {
    if (error === null) return logger.info('reloaded the revocation list');
    const what = 'the changed revocation list is invalid; the previous one stays in use';
    logger.error({ err: error }, what);
  });
  process.on('SIGHUP', () => reloadIdentity(() => credentials.reload(), logger));
}
