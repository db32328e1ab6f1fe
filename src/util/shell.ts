/** Commands that a message asks its reader to paste into a shell. */

type ShellValue = string | number | readonly string[];

/** Quotes one word for a shell, where necessary. */
export function shellQuote(word: string): string {
  return /^[\w./][\w./:=,@+-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/**
 * The tag for one command, such as shell`dwcp vm stop ${vm} --force`. It quotes each value, and each
 * element of an array. Quotes do not keep a program from taking "-x" for an option, so such a
 * value moves to the end, behind "--". So write all options in the template's own text.
 */
export function shell(texts: TemplateStringsArray, ...values: readonly ShellValue[]): string {
  const pieces = values.map(
    (value, index) => [value].flat().map(String).map(shellQuote).join(' ') + texts[index + 1],
  );
  const misreadIndex = values.findIndex((value) => String(value).startsWith('-'));
  if (misreadIndex < 0) return texts[0] + pieces.join('');
  const head = texts[0] + pieces.slice(0, misreadIndex).join('');
  const tail = pieces.slice(misreadIndex).join('');
  const [operands = ''] = /^(?:'[^']*'|\\'|(?! -)[^'])*/.exec(tail) ?? [];
  return `${head.trimEnd()}${tail.slice(operands.length)} -- ${operands}`;
}
