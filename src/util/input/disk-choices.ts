/** The operator's per-disk choices for a migration, keyed by disk name. */

import { path } from './name.ts';
import { record, type Validator } from './validator.ts';

export const diskChoices: Validator<Readonly<Record<string, string>>> = {
  allowed: 'for each disk by its name: copy, shared, or a full path at the destination',
  read: (value) => {
    const choices = record.read(value);
    const isValid = choices !== null && Object.values(choices).every(isDiskChoice);
    return isValid ? (choices as Readonly<Record<string, string>>) : null;
  },
};

export function isDiskChoice(value: unknown): boolean {
  return value === 'copy' || value === 'shared' || path.read(value)?.startsWith('/') === true;
}
