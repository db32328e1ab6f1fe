import type { Validator } from '../../../util/input/validator.ts';

const STREAM_NAME_PATTERN = /^[^\p{Cc}\p{Cs}]{1,255}$/u;

export const streamNameValidator: Validator<string> = {
  allowed: 'a name of 1 to 255 characters without control characters, such as "image"',
  read: (value) => (typeof value === 'string' && STREAM_NAME_PATTERN.test(value) ? value : null),
};
