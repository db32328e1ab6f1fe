/** When one of a host's credentials expires. */
export interface Expiry {
  readonly credential: 'certificate' | 'ca' | 'crl';
  /** In milliseconds since 1970. */
  readonly untilMs: number;
}
