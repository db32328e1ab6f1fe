/**
 * Keeps this host's certificate and CRL fresh (`identity.renew`). The host that has the CA's key
 * signs them, and the others fetch them. Every host passes its CRL on, so a revocation spreads even
 * if the CA's host is lost.
 */
import { randomInt, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { untilBeatMs } from '../../util/beat.ts';
import { DwcpError } from '../../util/errors.ts';
import type { Address } from '../../util/input/address.ts';
import { withAuthorityLock } from '../authority-lock.ts';
import type { Credentials } from '../credentials.ts';
import { type IdentityFiles, replaceFile } from '../files.ts';
import { LIST_DAYS } from '../list-days.ts';
import { nodeIdOf } from '../node-id.ts';
import { parseRevocationList, type RevocationList } from '../revocation-list.ts';
import { crlFileOf, signList } from '../revocation-signing.ts';
import { type Answer, ask, type Request } from './exchange.ts';
import * as grants from './grants.ts';
import { AuthorityService } from './service.ts';
import { pinOf } from './token.ts';

const DAY_MS = 86_400_000;
const POLL_INTERVAL_MS = 1_000;
const FETCH_EVERY_MS = 600_000;
const SIGN_CRL_AFTER_DAYS = 30;
/** How many hosts one fetch tries. */
const HOSTS_PER_FETCH_MAX = 4;
const NOTIFIED_AT_ONCE = 16;

export interface RenewalDependencies {
  readonly files: IdentityFiles & { readonly crlFile: string };
  readonly credentials: Credentials;
  /** Passed on to joining hosts, because all hosts need the same value. */
  readonly electionMs: number;
  readonly peers: () => readonly (Address & { readonly id: string })[];
  readonly isMember: grants.IsMember;
  readonly isByzantine: () => boolean;
  /** Makes the host use the files that were just written. */
  readonly reload: () => void;
  readonly log: (level: 'info' | 'warn', message: string) => void;
}

export class Renewal {
  readonly service: AuthorityService;
  readonly #dependencies: RenewalDependencies;
  readonly #directory: string;
  #issuer: string | undefined;
  #problem: string | null = null;
  /** The CA's CRL as last examined. */
  #signedPem = '';
  #wasIssuer = false;
  #triedMs = 0;
  #pauseMs = 0;
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;

  constructor(dependencies: RenewalDependencies) {
    this.#dependencies = dependencies;
    this.#directory = grants.authorityDirectoryOf(dependencies.files);
    this.service = new AuthorityService({
      answer: (request, caller) => this.#answer(request, caller),
      onRefused: (why, from) => dependencies.log('warn', `refused a request from ${from}: ${why}`),
    });
    this.#schedulePoll();
  }

  warnings(): readonly string[] {
    if (!this.#dependencies.isByzantine() || !grants.hasAuthorityKey(this.#directory)) return [];
    return [
      `under PBFT no host may have the CA's key, and nothing is renewed: move ${this.#directory} off this host`,
    ];
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    this.service.close();
  }

  get #isIssuer(): boolean {
    return grants.hasAuthorityKey(this.#directory) && !this.#dependencies.isByzantine();
  }

  #schedulePoll(delayMs = POLL_INTERVAL_MS): void {
    if (this.#isStopped) return;
    const poll = (): void =>
      void this.#renewIfDue().finally(() => this.#schedulePoll(untilBeatMs(POLL_INTERVAL_MS)));
    this.#timer = setTimeout(poll, delayMs).unref();
  }

  /** Goes by the time of day, so that a host also catches up after its clock was set. */
  async #renewIfDue(): Promise<void> {
    const isIssuer = this.#isIssuer;
    const sinceMs = Math.abs(Date.now() - this.#triedMs);
    // Earlier failures say nothing once the clock has jumped, or the CA has come or gone.
    if (sinceMs > 2 * FETCH_EVERY_MS || isIssuer !== this.#wasIssuer) this.#pauseMs = 0;
    this.#wasIssuer = isIssuer;
    const isTime = sinceMs >= this.#pauseMs;
    if (!isTime && (this.#problem !== null || !isIssuer)) return;
    if (isTime) this.#triedMs = Date.now();
    const pauseMs = this.#problem === null ? 0 : this.#pauseMs;
    this.#pauseMs = FETCH_EVERY_MS;
    try {
      if (!isIssuer) await this.#fetch();
      else if (isTime || this.#readSigned() !== this.#signedPem) await this.#sign();
      this.#problem = null;
    } catch (error) {
      const { message } = error as Error;
      if (message !== this.#problem) {
        this.#dependencies.log(
          'warn',
          `cannot renew the certificate and the CRL for now: ${message}`,
        );
      }
      this.#problem = message;
      this.#pauseMs = Math.min(FETCH_EVERY_MS, 2 * Math.max(POLL_INTERVAL_MS, pauseMs));
    }
  }

  #readSigned(): string {
    return readFileSync(crlFileOf(this.#directory), 'utf8');
  }

  async #sign(): Promise<void> {
    const { credentials, isMember, peers } = this.#dependencies;
    const directory = this.#directory;
    this.#signedPem = await withAuthorityLock(directory, async () => {
      const signed = this.#parse(this.#readSigned());
      // After the CA was restored from a backup, this host may know revocations that the CA lacks.
      const { serials, number } = credentials.revocationList ?? signed;
      const missingSerials = [...serials].filter((serial) => !signed.serials.has(serial));
      const isOld = signed.nextUpdateMs - Date.now() < (LIST_DAYS - SIGN_CRL_AFTER_DAYS) * DAY_MS;
      const isBehind = signed.number <= number && signed.pem !== credentials.revocationList?.pem;
      if (isOld || isBehind || missingSerials.length > 0) {
        await signList(directory, missingSerials, LIST_DAYS, number);
      }
      return this.#readSigned();
    });
    if (this.#takeList(this.#signedPem)) void this.#notify(peers().map(({ id }) => id));
    const currentCertificate = new X509Certificate(credentials.identity.certificatePem);
    if (grants.isDue(currentCertificate))
      this.#takeCertificate(await grants.renew(directory, currentCertificate, isMember));
  }

  /** A host that misses this learns of the new CRL at its next fetch. */
  async #notify(hosts: readonly string[]): Promise<void> {
    const remainingHosts = hosts.values();
    const work = async (): Promise<void> => {
      for (const host of remainingHosts)
        await this.#sendRequest(host, { type: 'notify' }).catch(() => {});
    };
    await Promise.all(Array.from({ length: NOTIFIED_AT_ONCE }, work));
  }

  async #fetch(): Promise<void> {
    const untried = this.#dependencies.peers().map(({ id }) => id);
    let problem: unknown;
    for (let attempts = 0; attempts < HOSTS_PER_FETCH_MAX && untried.length > 0; attempts += 1) {
      const issuerIndex = untried.indexOf(this.#issuer ?? '');
      const [host = ''] = untried.splice(
        issuerIndex < 0 ? randomInt(untried.length) : issuerIndex,
        1,
      );
      try {
        const { crlPem, certificatePem, issuer } = await this.#sendRequest(host, { type: 'renew' });
        if (crlPem !== undefined) this.#takeList(crlPem);
        if (certificatePem !== undefined) this.#takeCertificate(certificatePem);
        this.#issuer = issuer ?? this.#issuer;
        if (issuer === host) return;
      } catch (error) {
        problem ??= error;
      }
    }
    throw problem ?? new Error("no host with the CA's key was found");
  }

  async #sendRequest(host: string, request: Request): Promise<Answer> {
    const peer = this.#dependencies.peers().find(({ id }) => id === host);
    if (peer === undefined || this.#isStopped) return {};
    const { authorityPem, certificatePem: cert, privateKeyPem: key } = this.#identity;
    const address = { host: peer.host, port: peer.port };
    return ask({ host, address, pin: pinOf(authorityPem) }, request, { cert, key });
  }

  get #identity(): Credentials['identity'] {
    return this.#dependencies.credentials.identity;
  }

  #parse(pem: string): RevocationList {
    return parseRevocationList("the CA's CRL", pem, this.#identity.authorityPem);
  }

  /** Returns true if the CRL is newer than the one in use, and so replaced it. */
  #takeList(pem: string): boolean {
    const { credentials, files, reload } = this.#dependencies;
    const inUse = credentials.revocationList;
    if (this.#isStopped || pem === inUse?.pem) return false;
    const list = this.#parse(pem);
    if (list.number <= (inUse?.number ?? 0n)) return false;
    replaceFile(files.crlFile, list.pem);
    reload();
    return true;
  }

  #takeCertificate(pem: string): void {
    const { nodeId, authorityPem, certificatePem } = this.#identity;
    const [next, currentCertificate] = [
      new X509Certificate(pem),
      new X509Certificate(certificatePem),
    ];
    const isOurs =
      next.verify(new X509Certificate(authorityPem).publicKey) &&
      next.publicKey.equals(currentCertificate.publicKey) &&
      nodeIdOf(next) === nodeId;
    if (!isOurs) throw new Error("the certificate that arrived is not this host's");
    if (this.#isStopped || Date.parse(next.validTo) <= Date.parse(currentCertificate.validTo))
      return;
    replaceFile(this.#dependencies.files.certFile, next.toString());
    this.#dependencies.reload();
    this.#dependencies.log('info', `renewed the certificate of this host until ${next.validTo}`);
  }

  async #answer(request: Request, caller: X509Certificate | null): Promise<Answer> {
    const { credentials, isMember, electionMs, log } = this.#dependencies;
    const directory = this.#directory;
    const { nodeId } = this.#identity;
    if (request.type === 'join') {
      if (!this.#isIssuer) throw identityError(`"${nodeId}" lacks the CA's key, or runs PBFT`);
      const certificatePem = await grants.redeem(directory, request, isMember);
      log('info', `granted a certificate to "${request.host}", which presented a join token`);
      return { certificatePem, crlPem: this.#readSigned(), electionMs };
    }
    if (caller === null || credentials.isRevoked(caller)) {
      throw identityError('the certificate has expired, was revoked, or is from another CA');
    }
    if (request.type === 'notify') {
      this.#issuer = nodeIdOf(caller);
      this.#triedMs = 0;
      return {};
    }
    const crlPem = credentials.revocationList?.pem;
    if (!this.#isIssuer) return { crlPem, issuer: this.#issuer };
    grants.remember(directory, caller);
    if (!grants.isDue(caller)) return { crlPem, issuer: nodeId };
    const certificatePem = await grants.renew(directory, caller, isMember);
    return { crlPem, issuer: nodeId, certificatePem };
  }
}

function identityError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_IDENTITY', what, { hint: 'See docs/how-to/certificates.md.' });
}
