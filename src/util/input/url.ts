import type { Validator } from './validator.ts';

export const httpUrl: Validator<string> = {
  allowed: 'an http or https URL without user and password, such as http://127.0.0.1:4318',
  read: (value) => {
    if (typeof value !== 'string' || !URL.canParse(value)) return null;
    const { protocol, username, password } = new URL(value);
    return /^https?:$/.test(protocol) && username + password === '' ? value : null;
  },
};
