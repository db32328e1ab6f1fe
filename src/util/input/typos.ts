/** One letter is missing, added, wrong or out of place. */
export function isOneTypoApart(one: string, other: string): boolean {
  const withOneLetterDeleted = (word: string): readonly string[] => [
    word,
    ...[...word].map((_, at) => word.slice(0, at) + word.slice(at + 1)),
  ];
  if (Math.abs(one.length - other.length) > 1) return false;
  return withOneLetterDeleted(one).some((word) => withOneLetterDeleted(other).includes(word));
}
