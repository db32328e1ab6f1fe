const UNPRINTABLE_PATTERN = /[\p{Cc}\p{Cs}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;

/** Text from a VM or another host must not break a line, reorder it, or command the terminal. */
export function printable(text: string, mark = '?'): string {
  return text.replace(UNPRINTABLE_PATTERN, mark);
}

/** The same for text that is laid out with line breaks and tabs. */
export function printableLines(text: string): string {
  return text.replace(UNPRINTABLE_PATTERN, (found) => ('\n\t'.includes(found) ? found : '?'));
}

/** JSON of the same value that is safe on a terminal. `JSON.stringify` escapes only ASCII's controls. */
export function printableJson(value: unknown): string {
  return `${JSON.stringify(value)}`.replace(
    UNPRINTABLE_PATTERN,
    (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}
