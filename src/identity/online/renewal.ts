/**
 * Keeps this host's certificate and CRL fresh (`identity.renew`). The host that has the CA's key
 * signs them, and the others fetch them. Every host passes its CRL on, so a revocation spreads even
 * if the CA's host is lost.
 */
import { randomInt, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { untilAlignedTickMs } from '../../util/aligned-ticks.ts';
import { DwcpError } from '../../util/errors.ts';
import type { Address } from '../../util/input/address.ts';
import { withAuthorityLock } from '../authority-lock.ts';
import type { Credentials } from '../credentials.ts';
import { CRL_VALIDITY_DAYS } from '../crl-validity.ts';
import { type IdentityFiles, saveFile } from '../files.ts';
import { nodeIdOf } from '../node-id.ts';
import { parseRevocationList, type RevocationList } from '../revocation-list.ts';
import { crlFileOf, signNextCrl } from '../revocation-signing.ts';
import { type CaAnswer, type Request, sendCaRequest } from './exchange.ts';
import * as grants from './grants.ts';
import { AuthorityService } from './service.ts';
import { authorityPinOf } from './token.ts';

const DAY_MS = 86_400_000;
const POLL_INTERVAL_MS = 1_000;
const RENEWAL_INTERVAL_MS = 600_000;
const CRL_RENEWAL_AGE_DAYS = 30;
/** How many hosts one fetch tries. */
const HOSTS_PER_FETCH_MAX = 4;
const NOTIFY_CONCURRENCY = 16;

export interface RenewalDependencies {
  readonly files: IdentityFiles & { readonly crlFile: string };
  readonly credentials: Credentials;
  /** Passed on to joining hosts, because all hosts need the same value. */
  readonly electionMs: number;
  readonly peers: () => readonly (Address & { readonly id: string })[];
  readonly isMember: grants.IsClusterMember;
  readonly isPbft: () => boolean;
  /** Makes the host use the files that were just written. */
  readonly reloadCredentials: () => void;
  readonly log: (level: 'info' | 'warn', message: string) => void;
}

export class CredentialRenewal {
  readonly service: AuthorityService;
  readonly #dependencies: RenewalDependencies;
  readonly #authorityDirectory: string;
  #issuerHost: string | undefined;
  #lastErrorMessage: string | null = null;
  /** The CA's CRL as last examined. */
  #lastCaCrlPem = '';
  #wasIssuer = false;
  #lastAttemptAtMs = 0;
  #attemptIntervalMs = 0;
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;

  constructor(dependencies: RenewalDependencies) {
    this.#dependencies = dependencies;
    this.#authorityDirectory = grants.authorityDirectoryOf(dependencies.files);
    this.service = new AuthorityService({
      answer: (request, caller) => this.#answer(request, caller),
      onRefused: (why, from) => dependencies.log('warn', `refused a request from ${from}: ${why}`),
    });
    this.#schedulePoll();
  }

  warnings(): readonly string[] {
    if (!this.#dependencies.isPbft() || !grants.hasAuthorityKey(this.#authorityDirectory))
      return [];
    return [
      `under PBFT no host may have the CA's key, and nothing is renewed: move ${this.#authorityDirectory} off this host`,
    ];
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    this.service.close();
  }

  get #isIssuer(): boolean {
    return grants.hasAuthorityKey(this.#authorityDirectory) && !this.#dependencies.isPbft();
  }

  #schedulePoll(delayMs = POLL_INTERVAL_MS): void {
    if (this.#isStopped) return;
    const poll = (): void =>
      void this.#renewIfDue().finally(() =>
        this.#schedulePoll(untilAlignedTickMs(POLL_INTERVAL_MS)),
      );
    this.#timer = setTimeout(poll, delayMs).unref();
  }

  /** Goes by the time of day, so that a host also catches up after its clock was set. */
  async #renewIfDue(): Promise<void> {
    const isIssuer = this.#isIssuer;
    const sinceLastAttemptMs = Math.abs(Date.now() - this.#lastAttemptAtMs);
    // Earlier failures say nothing once the clock has jumped, or the CA has come or gone.
    if (sinceLastAttemptMs > 2 * RENEWAL_INTERVAL_MS || isIssuer !== this.#wasIssuer)
      this.#attemptIntervalMs = 0;
    this.#wasIssuer = isIssuer;
    const isAttemptDue = sinceLastAttemptMs >= this.#attemptIntervalMs;
    if (!isAttemptDue && (this.#lastErrorMessage !== null || !isIssuer)) return;
    if (isAttemptDue) this.#lastAttemptAtMs = Date.now();
    const previousBackOffMs = this.#lastErrorMessage === null ? 0 : this.#attemptIntervalMs;
    this.#attemptIntervalMs = RENEWAL_INTERVAL_MS;
    try {
      if (!isIssuer) await this.#fetchFromIssuer();
      else if (isAttemptDue || this.#readCaCrlPem() !== this.#lastCaCrlPem)
        await this.#renewAsIssuer();
      this.#lastErrorMessage = null;
    } catch (error) {
      const { message } = error as Error;
      if (message !== this.#lastErrorMessage) {
        this.#dependencies.log(
          'warn',
          `cannot renew the certificate and the CRL for now: ${message}`,
        );
      }
      this.#lastErrorMessage = message;
      this.#attemptIntervalMs = Math.min(
        RENEWAL_INTERVAL_MS,
        2 * Math.max(POLL_INTERVAL_MS, previousBackOffMs),
      );
    }
  }

  #readCaCrlPem(): string {
    return readFileSync(crlFileOf(this.#authorityDirectory), 'utf8');
  }

  async #renewAsIssuer(): Promise<void> {
    const { credentials, isMember, peers } = this.#dependencies;
    const directory = this.#authorityDirectory;
    this.#lastCaCrlPem = await withAuthorityLock(directory, async () => {
      const caCrl = this.#parseCrl(this.#readCaCrlPem());
      // After the CA was restored from a backup, this host may know revocations that the CA lacks.
      const { serials, number } = credentials.revocationList ?? caCrl;
      const missingSerials = [...serials].filter((serial) => !caCrl.serials.has(serial));
      const isCrlRenewalDue =
        caCrl.nextUpdateMs - Date.now() < (CRL_VALIDITY_DAYS - CRL_RENEWAL_AGE_DAYS) * DAY_MS;
      const isBehind = caCrl.number <= number && caCrl.pem !== credentials.revocationList?.pem;
      if (isCrlRenewalDue || isBehind || missingSerials.length > 0) {
        await signNextCrl(directory, missingSerials, CRL_VALIDITY_DAYS, number);
      }
      return this.#readCaCrlPem();
    });
    if (this.#installCrlIfNewer(this.#lastCaCrlPem))
      void this.#notifyCrlChanged(peers().map(({ id }) => id));
    const currentCertificate = new X509Certificate(credentials.identity.certificatePem);
    if (grants.isRenewalDue(currentCertificate))
      this.#installCertificateIfNewer(
        await grants.renewCertificate(directory, currentCertificate, isMember),
      );
  }

  /** A host that misses this learns of the new CRL at its next fetch. */
  async #notifyCrlChanged(hosts: readonly string[]): Promise<void> {
    const remainingHosts = hosts.values();
    const notifyRemainingHosts = async (): Promise<void> => {
      for (const host of remainingHosts)
        await this.#sendRequest(host, { type: 'notify' }).catch(() => {});
    };
    await Promise.all(Array.from({ length: NOTIFY_CONCURRENCY }, notifyRemainingHosts));
  }

  async #fetchFromIssuer(): Promise<void> {
    const untriedHosts = this.#dependencies.peers().map(({ id }) => id);
    let problem: unknown;
    for (
      let attempts = 0;
      attempts < HOSTS_PER_FETCH_MAX && untriedHosts.length > 0;
      attempts += 1
    ) {
      const issuerIndex = untriedHosts.indexOf(this.#issuerHost ?? '');
      const [host = ''] = untriedHosts.splice(
        issuerIndex < 0 ? randomInt(untriedHosts.length) : issuerIndex,
        1,
      );
      try {
        const { crlPem, certificatePem, issuer } = await this.#sendRequest(host, { type: 'renew' });
        if (crlPem !== undefined) this.#installCrlIfNewer(crlPem);
        if (certificatePem !== undefined) this.#installCertificateIfNewer(certificatePem);
        this.#issuerHost = issuer ?? this.#issuerHost;
        if (issuer === host) return;
      } catch (error) {
        problem ??= error;
      }
    }
    throw problem ?? new Error("no host with the CA's key was found");
  }

  async #sendRequest(host: string, request: Request): Promise<CaAnswer> {
    const peer = this.#dependencies.peers().find(({ id }) => id === host);
    if (peer === undefined || this.#isStopped) return {};
    const { authorityPem, certificatePem: cert, privateKeyPem: key } = this.#identity;
    const address = { host: peer.host, port: peer.port };
    return sendCaRequest({ host, address, pin: authorityPinOf(authorityPem) }, request, {
      cert,
      key,
    });
  }

  get #identity(): Credentials['identity'] {
    return this.#dependencies.credentials.identity;
  }

  #parseCrl(pem: string): RevocationList {
    return parseRevocationList("the CA's CRL", pem, this.#identity.authorityPem);
  }

  /** Returns true if the CRL is newer than the one in use, and so replaced it. */
  #installCrlIfNewer(pem: string): boolean {
    const { credentials, files, reloadCredentials } = this.#dependencies;
    const currentCrl = credentials.revocationList;
    if (this.#isStopped || pem === currentCrl?.pem) return false;
    const list = this.#parseCrl(pem);
    if (list.number <= (currentCrl?.number ?? 0n)) return false;
    saveFile(files.crlFile, list.pem);
    reloadCredentials();
    return true;
  }

  #installCertificateIfNewer(pem: string): void {
    const { nodeId, authorityPem, certificatePem } = this.#identity;
    const [newCertificate, currentCertificate] = [
      new X509Certificate(pem),
      new X509Certificate(certificatePem),
    ];
    const isForThisHost =
      newCertificate.verify(new X509Certificate(authorityPem).publicKey) &&
      newCertificate.publicKey.equals(currentCertificate.publicKey) &&
      nodeIdOf(newCertificate) === nodeId;
    if (!isForThisHost) throw new Error("the certificate that arrived is not this host's");
    if (
      this.#isStopped ||
      Date.parse(newCertificate.validTo) <= Date.parse(currentCertificate.validTo)
    )
      return;
    saveFile(this.#dependencies.files.certFile, newCertificate.toString());
    this.#dependencies.reloadCredentials();
    this.#dependencies.log(
      'info',
      `renewed the certificate of this host until ${newCertificate.validTo}`,
    );
  }

  async #answer(request: Request, caller: X509Certificate | null): Promise<CaAnswer> {
    const { credentials, isMember, electionMs, log } = this.#dependencies;
    const directory = this.#authorityDirectory;
    const { nodeId } = this.#identity;
    if (request.type === 'join') {
      if (!this.#isIssuer) throw identityError(`"${nodeId}" lacks the CA's key, or runs PBFT`);
      const certificatePem = await grants.redeemJoinToken(directory, request, isMember);
      log('info', `granted a certificate to "${request.host}", which presented a join token`);
      return { certificatePem, crlPem: this.#readCaCrlPem(), electionMs };
    }
    if (caller === null || credentials.isRevoked(caller)) {
      throw identityError('the certificate has expired, was revoked, or is from another CA');
    }
    if (request.type === 'notify') {
      this.#issuerHost = nodeIdOf(caller);
      this.#lastAttemptAtMs = 0;
      return {};
    }
    const crlPem = credentials.revocationList?.pem;
    if (!this.#isIssuer) return { crlPem, issuer: this.#issuerHost };
    grants.recordCertificateIfMissing(directory, caller);
    if (!grants.isRenewalDue(caller)) return { crlPem, issuer: nodeId };
    const certificatePem = await grants.renewCertificate(directory, caller, isMember);
    return { crlPem, issuer: nodeId, certificatePem };
  }
}

function identityError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_IDENTITY', what, { hint: 'See docs/how-to/certificates.md.' });
}
