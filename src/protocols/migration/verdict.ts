/** The verdict of comparing a VM's pages on the source and on the destination. */

/**
 * True for equal, false for different, null for unknown. One difference settles the matter, but only a complete
 * comparison proves equality.
 */
export function equalityVerdictOf(differentPages: number, isComplete: boolean): boolean | null {
  if (differentPages > 0) return false;
  return isComplete ? true : null;
}
