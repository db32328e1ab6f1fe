/** A VM service for tenants. main.ts runs it on real hosts, and scenario.ts on simulated ones. */
import type { DwcpNode, VmSpec } from 'dwcp';
import { api } from './api.js';
import { Controller, cancelNeedlessMigrations } from './controller.js';
import { meter } from './meter.js';

export interface Settings {
  readonly listen: { readonly host: string; readonly port: number };
  /** Where the meter keeps its journal. */
  readonly directory: string;
  readonly specOf: (memoryMib: number) => VmSpec;
}

/** Runs on every host, until `signal` is aborted. */
export async function serve(
  node: DwcpNode,
  settings: Settings,
  signal: AbortSignal,
): Promise<void> {
  void node.elect('controller', { ttlMs: 5000, signal }, (term) =>
    new Controller(node, settings.specOf, term.lease).run(term.signal),
  );
  const app = api(node);
  try {
    await app.listen({ ...settings.listen });
    await Promise.all([
      meter(node, settings.directory, signal),
      cancelNeedlessMigrations(node, signal),
    ]);
  } finally {
    await app.close();
  }
}
