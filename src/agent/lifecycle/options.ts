/** Validates the options of `startAgent`, which may come from plain JavaScript. */
import { z } from 'zod';
import type { StartAgentOptions } from '../../api/agent.ts';
import { callable, flag, path, withMethods } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';

const OPTIONS = {
  config: path,
  actors: z.array(z.unknown()),
  onStart: callable,
  manageProcess: flag,
  logger: withMethods('a pino logger', ['info', 'warn', 'error']),
  onFatal: callable,
} satisfies Record<keyof StartAgentOptions, z.ZodType>;

const ALLOWED = `an object with ${Object.keys(OPTIONS).join(', ')}. Other settings belong in the configuration file`;

/** Strict, because ignoring an unknown option could start the agent from the wrong file. */
const optionsSchema = z.strictObject(OPTIONS, ALLOWED).partial();

export function validateAgentOptions(options: unknown): StartAgentOptions {
  return validateInput(optionsSchema, 'the options of startAgent', options) as StartAgentOptions;
}
