/** The default lifetime of a CRL, in days. */
export const LIST_DAYS = 90;
export const LIST_DAYS_MAX = 825;
