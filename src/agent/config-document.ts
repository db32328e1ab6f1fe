/** Reads the keys of a configuration from its file and the environment, without checking them. */
import { readFileSync } from 'node:fs';
import { z } from 'zod';
import { DwcpError } from '../util/errors.ts';
import { decodeConfigText, parseConfigYaml, withoutNullValues } from './config-text.ts';

export function readConfigFile(file: string): string {
  let bytes: Uint8Array;
  try {
    bytes = readFileSync(file);
  } catch (cause) {
    const errno = (cause as NodeJS.ErrnoException).code ?? 'error';
    throw new DwcpError('ERR_DWCP_CONFIG', `cannot read ${file}: ${errno}`, {
      hint: 'Pass --config FILE with a readable agent configuration file; docs/agent.example.yaml is an example.',
      errno,
      cause,
    });
  }
  return decodeConfigText(bytes, file);
}

function readYaml(text: string, source: string): unknown {
  try {
    return parseConfigYaml(text);
  } catch (cause) {
    const [reason] = (cause as Error).message.split(/:?\n/);
    throw new DwcpError('ERR_DWCP_CONFIG', `${source}: not YAML: ${reason}`, {
      hint: 'Fix the syntax, then run "dwcp config check".',
      cause,
    });
  }
}

export function parseDocument(text: string, source: string): Record<string, unknown> {
  const document = readYaml(text, source) ?? {};
  if (typeof document !== 'object' || document === null || Array.isArray(document)) {
    throw new DwcpError(
      'ERR_DWCP_CONFIG',
      `${source}: must be a map of keys (YAML "key: value" lines), not a list or a single value`,
      {
        hint: 'docs/agent.example.yaml is an example.',
      },
    );
  }
  return withoutNullValues(document as Record<string, unknown>);
}

/**
 * Applies the `DWCP_` variable of each key of the schema. Values are parsed as YAML, so that `8`
 * becomes a number.
 */
export function applyEnvOverrides(
  document: Record<string, unknown>,
  environment: NodeJS.ProcessEnv,
  schema: z.ZodType,
): void {
  for (const keys of leafPaths(schema)) {
    const text = environment[variableName(keys)];
    if (text === undefined) continue;
    let level = document;
    for (const key of keys.slice(0, -1)) {
      const next = level[key];
      // Leave a section of the wrong type alone, so that schema validation reports it.
      if (next !== undefined && (typeof next !== 'object' || next === null)) return;
      level[key] = next ?? {};
      level = level[key] as Record<string, unknown>;
    }
    level[keys.at(-1) ?? ''] = readYaml(text, variableName(keys));
  }
}

export function variableName(keys: readonly string[]): string {
  const words = keys.map((key) => key.replaceAll(/[A-Z]/g, (letter) => `_${letter}`));
  return `DWCP_${words.join('_').toUpperCase()}`;
}

/** The path of every leaf key in the schema, such as `['link', 'streams']`. */
export function leafPaths(level: z.ZodType): readonly (readonly string[])[] {
  if (level instanceof z.ZodPrefault) return leafPaths(level.unwrap() as z.ZodType);
  if (!(level instanceof z.ZodObject)) return [[]];
  return Object.entries(level.shape).flatMap(([key, value]) =>
    leafPaths(value as z.ZodType).map((rest) => [key, ...rest]),
  );
}
