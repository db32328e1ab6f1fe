import { type AgentConfig, loadAgentConfig } from '../../agent/config.ts';
import { configPath } from '../../agent/config-file.ts';
import { outcomeOf } from '../../util/errors.ts';
import type { DoctorHost } from './host.ts';

/** The configuration of this host's agent, or null if it has no usable one. */
export function agentConfigOf(host: DoctorHost): (AgentConfig & { readonly file: string }) | null {
  const file = configPath(undefined);
  if (host.readText(file) === null) return null;
  const config = outcomeOf(() => loadAgentConfig(file));
  return config.ok ? { ...config.value, file } : null;
}
