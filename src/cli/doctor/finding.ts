/** One line of the doctor's report. */
export interface Finding {
  readonly name: string;
  readonly status: 'ok' | 'warn' | 'missing';
  readonly value: string;
  /** The remedy, as a command line where possible. Null when nothing needs fixing. */
  readonly fix: string | null;
  /** dwcp cannot work without this item, so the doctor exits 1 when the item is missing. */
  readonly required: boolean;
}

export function okFinding(name: string, value: string): Finding {
  return { name, status: 'ok', value, fix: null, required: false };
}

export function warningFinding(name: string, value: string, fix: string): Finding {
  return { name, status: 'warn', value, fix, required: false };
}

export function missingFinding(
  name: string,
  value: string,
  fix: string,
  required = false,
): Finding {
  return { name, status: 'missing', value, fix, required };
}
