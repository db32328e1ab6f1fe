/**
 * The keys of the configuration with which a command reaches its agent. A command reads only these,
 * so it starts sooner, and works while the rest of the file is being edited.
 */
import { dirname, resolve } from 'node:path';
import { z } from 'zod';
import { address, flag, nodeId, path } from '../util/input/schemas.ts';
import { PARSE_OPTIONS } from '../util/input/validate.ts';
import { applyEnvOverrides, parseDocument, readConfigFile } from './config-document.ts';

export type ConnectionConfig = z.output<typeof connectionSchema>;

export const connectionSchema = z.object({
  id: nodeId,
  identity: z.strictObject({
    certFile: path,
    keyFile: path,
    caFile: path,
    /**
     * Lists peers to refuse even though our CA signed their certificates. SIGHUP reloads all
     * identity files.
     */
    revokedFile: path.optional(),
    /**
     * The CA's certificate revocation list (CRL). The agent also reloads it whenever it changes.
     */
    crlFile: path.optional(),
    renew: flag.optional(),
  }),
  admin: z
    .strictObject({
      listen: address.default({ host: '127.0.0.1', port: 7002 }),
      /** Certificate names that may administer this agent, besides its own. */
      operators: z.array(nodeId).max(100).default([]),
    })
    .prefault({}),
});

/** Null if one of these keys is invalid. `loadAgentConfig` says why. */
export function loadConnectionConfig(file: string): ConnectionConfig | null {
  const document = parseDocument(readConfigFile(file), file);
  applyEnvOverrides(document, process.env, connectionSchema);
  const config = connectionSchema.safeParse(document, PARSE_OPTIONS).data;
  if (config === undefined) return null;
  return { ...config, identity: resolveIdentityFiles(config.identity, dirname(file)) };
}

export function resolveIdentityFiles(
  identity: ConnectionConfig['identity'],
  configDirectory: string,
): ConnectionConfig['identity'] {
  const { certFile, keyFile, caFile, revokedFile, crlFile } = identity;
  return {
    ...identity,
    certFile: resolve(configDirectory, certFile),
    keyFile: resolve(configDirectory, keyFile),
    caFile: resolve(configDirectory, caFile),
    ...(revokedFile === undefined ? {} : { revokedFile: resolve(configDirectory, revokedFile) }),
    ...(crlFile === undefined ? {} : { crlFile: resolve(configDirectory, crlFile) }),
  };
}
