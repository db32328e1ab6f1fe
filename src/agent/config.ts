/**
 * The agent's configuration: a YAML file with a strict schema. `DWCP_<PATH>` variables override the file
 * (`DWCP_LINK_STREAMS=8` sets `link.streams`). An `ERR_DWCP_CONFIG` names the key's path and the allowed values.
 */

import { dirname, resolve } from 'node:path';
import type { z } from 'zod';
import { SETTING_KEYS } from '../protocols/settings/table.ts';
import { DwcpError } from '../util/errors.ts';
import { describeIssue, PARSE_OPTIONS } from '../util/input/validate.ts';
import { shell } from '../util/shell.ts';
import { resolveIdentityFiles } from './config-connection.ts';
import {
  applyEnvOverrides,
  leafPaths,
  parseDocument,
  readConfigFile,
  variableName,
} from './config-document.ts';
import { type AgentConfig, agentConfigSchema } from './config-schema.ts';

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
  return {
    ...config,
    dataDir: resolve(configDirectory, config.dataDir),
    ...(config.flagsFile === undefined
      ? {}
      : { flagsFile: resolve(configDirectory, config.flagsFile) }),
    identity: resolveIdentityFiles(config.identity, configDirectory),
  };
}

export function parseAgentConfig(
  text: string,
  environment: NodeJS.ProcessEnv,
  source: string,
): AgentConfig {
  const document = parseDocument(text, source);
  applyEnvOverrides(document, environment, agentConfigSchema);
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

/** The names of the variables in `environment` that override a configuration key. */
export function overridingEnvVariables(environment: NodeJS.ProcessEnv): readonly string[] {
  return leafPaths(agentConfigSchema)
    .map(variableName)
    .filter((name) => environment[name] !== undefined);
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
