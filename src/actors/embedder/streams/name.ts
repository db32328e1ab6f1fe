import type { Form } from '../../../util/input/form.ts';

const NAME = /^[^\p{Cc}\p{Cs}]{1,255}$/u;

export const streamName: Form<string> = {
  allowed: 'a name of 1 to 255 characters without control characters, such as "image"',
  read: (value) => (typeof value === 'string' && NAME.test(value) ? value : null),
};
