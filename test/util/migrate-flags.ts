import { Command } from 'commander';
import type { MigrateOptions } from '../../src/api.ts';
import { addMigrateFlags, migrateOptionsOf } from '../../src/cli/migrate-flags.ts';

/** The options that `dwcp migrate` makes of these flags, without the destination. */
export function parseMigrateFlags(...args: readonly string[]): Omit<MigrateOptions, 'to'> {
  const command = addMigrateFlags(new Command().exitOverride());
  const { to: _, ...options } = migrateOptionsOf(
    command.parse(['--to', 'b', ...args], { from: 'user' }),
  );
  return options;
}
