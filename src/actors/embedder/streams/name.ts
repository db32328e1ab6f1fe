import { z } from 'zod';

export const streamName = z
  .string('a name of 1 to 255 characters without control characters, such as "image"')
  .regex(/^[^\p{Cc}\p{Cs}]{1,255}$/u);
