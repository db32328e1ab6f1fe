/** The default lifetime of the authority's revocation list. */
export const LIST_DAYS = 90;
export const LIST_DAYS_MAX = 825;
