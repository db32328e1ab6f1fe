/** QEMU's run states and migration statuses, as far as the model reaches them. */

export const RUN_STATES = [
  'running',
  'paused',
  'prelaunch',
  'inmigrate',
  'finish-migrate',
  'postmigrate',
  'shutdown',
  'restore-vm',
  'io-error',
  'guest-panicked',
  'suspended',
] as const;
export type RunState = (typeof RUN_STATES)[number];

export type MigrationStatus =
  | 'setup'
  | 'active'
  | 'pre-switchover'
  | 'device'
  | 'postcopy-active'
  | 'postcopy-paused'
  | 'cancelling'
  | 'cancelled'
  | 'completed'
  | 'failed';

export function isOver(status: MigrationStatus): boolean {
  return status === 'completed' || status === 'failed' || status === 'cancelled';
}

export function isPostcopy(status: MigrationStatus): boolean {
  return status === 'postcopy-active' || status === 'postcopy-paused';
}
