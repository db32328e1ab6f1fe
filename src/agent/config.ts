/**
 * The agent's configuration: a YAML file with a strict schema. `DWCP_<PATH>` variables override the file
 * (`DWCP_LINK_STREAMS=8` sets `link.streams`). An `ERR_DWCP_CONFIG` names the key's path and the allowed values.
 */

import { readFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { z } from 'zod';
import { SETTING_KEYS } from '../protocols/settings/table.ts';
import { DwcpError } from '../util/errors.ts';
import { describeIssue, PARSE_OPTIONS } from '../util/input/validate.ts';
import { shell } from '../util/shell.ts';
import { type AgentConfig, agentConfigSchema } from './config-schema.ts';
import { decodeConfigText, parseConfigYaml, withoutNullValues } from './config-text.ts';

export type { AgentConfig } from './config-schema.ts';

/**
 * Loads the configuration file and resolves the paths in it against the file's directory. Paths in
 * the `cache` section stay relative to the working directory, so that existing caches are still
 * found.
 */
export function loadAgentConfig(
  file: string,
  environment: NodeJS.ProcessEnv = process.env,
): AgentConfig {
  const config = parseAgentConfig(readConfigFile(file), environment, file);
  const configDirectory = dirname(resolve(file));
  const { certFile, keyFile, caFile, revokedFile, crlFile } = config.identity;
  return {
    ...config,
    dataDir: resolve(configDirectory, config.dataDir),
    ...(config.flagsFile === undefined
      ? {}
      : { flagsFile: resolve(configDirectory, config.flagsFile) }),
    identity: {
      ...config.identity,
      certFile: resolve(configDirectory, certFile),
      keyFile: resolve(configDirectory, keyFile),
      caFile: resolve(configDirectory, caFile),
      ...(revokedFile === undefined ? {} : { revokedFile: resolve(configDirectory, revokedFile) }),
      ...(crlFile === undefined ? {} : { crlFile: resolve(configDirectory, crlFile) }),
    },
  };
}

export function parseAgentConfig(
  text: string,
  environment: NodeJS.ProcessEnv,
  source: string,
): AgentConfig {
  const document = parseDocument(text, source);
  applyEnvOverrides(document, environment);
  const result = agentConfigSchema.safeParse(document, PARSE_OPTIONS);
  if (!result.success) {
    const issues = result.error.issues.map((issue) => explainIssue(issue, document));
    throw new DwcpError(
      'ERR_DWCP_CONFIG',
      `${source}: ${issues.map((issue) => issue.message).join('; ')}`,
      { hint: issues.map((issue) => issue.hint).join(' ') },
    );
  }
  refuseDuplicateHostIds(result.data, source);
  checkVotersAreKnown(result.data, source);
  return result.data;
}

function explainIssue(
  issue: z.core.$ZodIssue,
  document: unknown,
): { message: string; hint: string } {
  const path = issue.path.join('.');
  if (issue.code !== 'unrecognized_keys') {
    return {
      message: describeIssue(path, issue, document),
      hint: `${path} must be ${issue.message}.`,
    };
  }
  const keys = issue.keys.map((key) => [...issue.path, key].join('.'));
  const setting = SETTING_KEYS.find((each) => keys.some((key) => `${each}.`.startsWith(`${key}.`)));
  return {
    message: `unknown key ${keys.join(', ')}`,
    hint: setting
      ? `All hosts must agree on ${setting}, so set it with: ${shell`dwcp config set ${setting} VALUE`}`
      : `Allowed at ${path || 'the top level'}: ${issue.message}.`,
  };
}

function readConfigFile(file: string): string {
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

function parseDocument(text: string, source: string): Record<string, unknown> {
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
 * Applies the `DWCP_` variable of each configuration key. Values are parsed as YAML, so that `8`
 * becomes a number.
 */
function applyEnvOverrides(
  document: Record<string, unknown>,
  environment: NodeJS.ProcessEnv,
): void {
  for (const keys of leafPaths()) {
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

/** The names of the variables in `environment` that override a configuration key. */
export function overridingEnvVariables(environment: NodeJS.ProcessEnv): readonly string[] {
  return leafPaths()
    .map(variableName)
    .filter((name) => environment[name] !== undefined);
}

export function variableName(keys: readonly string[]): string {
  const words = keys.map((key) => key.replaceAll(/[A-Z]/g, (letter) => `_${letter}`));
  return `DWCP_${words.join('_').toUpperCase()}`;
}

/** The path of every leaf key in the schema, such as `['link', 'streams']`. */
export function leafPaths(level: z.ZodType = agentConfigSchema): readonly (readonly string[])[] {
  if (level instanceof z.ZodPrefault) return leafPaths(level.unwrap() as z.ZodType);
  if (!(level instanceof z.ZodObject)) return [[]];
  return Object.entries(level.shape).flatMap(([key, value]) =>
    leafPaths(value as z.ZodType).map((rest) => [key, ...rest]),
  );
}

function refuseDuplicateHostIds(config: AgentConfig, source: string): void {
  const seenIds = new Set([config.id]);
  config.peers.forEach((peer, index) => {
    if (seenIds.has(peer.id)) {
      throw new DwcpError(
        'ERR_DWCP_CONFIG',
        `${source}: peers.${index}.id: "${peer.id}" is named twice`,
        { hint: 'Give every host its own id, and do not list this host among its peers.' },
      );
    }
    seenIds.add(peer.id);
  });
}

/**
 * Every voter must be this host or a configured peer. A host that is not listed as a voter joins
 * the voters' cluster.
 */
function checkVotersAreKnown(config: AgentConfig, source: string): void {
  const { voters } = config.group;
  const hosts = [config.id, ...config.peers.map(({ id }) => id)];
  const invalidVoter = voters.find((voter, index) => {
    return !hosts.includes(voter) || voters.indexOf(voter) !== index;
  });
  if (invalidVoter === undefined) return;
  throw new DwcpError(
    'ERR_DWCP_CONFIG',
    `${source}: group.voters: "${invalidVoter}" is unknown or listed twice`,
    {
      hint: `List only this host and its peers, each once: ${hosts.join(', ')}.`,
    },
  );
}
