const encoder = new TextEncoder();

export function utf8Length(text: string): number {
  return /\P{ASCII}/u.test(text) ? encoder.encode(text).length : text.length;
}
