/** QMP's `query-migrate`. */
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';

export { isMigrationOver } from '../../src/protocols/vmm/status.ts';

/** The result of `query-migrate`. Before the first migration it has no status. */
export interface MigrationInfo {
  readonly status?: string;
  readonly 'error-desc'?: string;
  /** Why QEMU would refuse to migrate. Present before the first migration too. */
  readonly 'blocked-reasons'?: readonly string[];
  readonly ram?: {
    readonly transferred: number;
    readonly normal: number;
    readonly duplicate: number;
    readonly remaining: number;
    /** Bytes of RAM, excluding the blocks that `x-ignore-shared` skips. */
    readonly total: number;
    readonly 'dirty-pages-rate': number;
    readonly 'dirty-sync-count': number;
    readonly 'page-size': number;
  };
}

export function queryMigration(qmp: Qmp): Promise<MigrationInfo> {
  return qmp.ask<MigrationInfo>('query-migrate');
}
