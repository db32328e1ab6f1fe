/** The default lifetime of a CRL, in days. */
export const CRL_VALIDITY_DAYS = 90;
export const CRL_VALIDITY_DAYS_MAX = 825;
