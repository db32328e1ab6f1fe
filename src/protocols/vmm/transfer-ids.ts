/** The id for the pages that are sent separately from a stream. A migration's own id has 48 bits. */
export function pagesTransferId(transferId: number): number {
  return transferId + 2 ** 48;
}
