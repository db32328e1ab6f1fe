/** The unit in which memory is tracked, sent and compared, whatever page size backs it. */
export const PAGE_BYTES = 4096;
