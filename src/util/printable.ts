const UNPRINTABLE_PATTERN = /[\p{Cc}\p{Cs}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;

/** Text from a VM or another host must not break a line, reorder it, or command the terminal. */
export function printable(text: string, mark = '?'): string {
  return text.replace(UNPRINTABLE_PATTERN, mark);
}
