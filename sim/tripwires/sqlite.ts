/** Guards `node:sqlite`, which opens its files in native code. A database in memory stays legal. */
import { DISK_ADVICE } from './check.ts';
import { type Applies, builtIn, functionsOf, guard } from './guard.ts';

interface Database {
  readonly isOpen?: boolean;
  location?(): string | null;
  prepare(...args: unknown[]): object;
}

const OPENS_FILE = /(?:^|;)\s*(?:ATTACH\b(?!\s+(?:DATABASE\s+)?':memory:')|VACUUM\b[^;]*\bINTO\b)/i;

export function guardSqlite(): void {
  const sqlite = builtIn('sqlite');
  const { DatabaseSync, StatementSync } = sqlite;
  if (DatabaseSync === undefined) return;
  const database = (DatabaseSync as { prototype: Database }).prototype;
  const statement = (StatementSync as { prototype: object }).prototype;
  const { location, prepare } = database;
  const isOnDisk = (self: Database): boolean =>
    self.isOpen === true && Boolean(location?.call(self));
  const usesDisk: Applies = ([sql], self) =>
    isOnDisk(self as Database) || (typeof sql === 'string' && OPENS_FILE.test(sql));

  // A statement does not name its database.
  const onDisk = new WeakSet<object>();
  database.prepare = new Proxy(prepare, {
    apply: (target, self, args) => {
      const prepared = Reflect.apply(target, self, args) as object;
      if (usesDisk(args, self)) onDisk.add(prepared);
      return prepared;
    },
  });
  const isPreparedOnDisk: Applies = (_, self) => onDisk.has(self as object);
  guard(statement, 'StatementSync', functionsOf(statement), DISK_ADVICE, isPreparedOnDisk);
  guard(database, 'DatabaseSync', functionsOf(database), DISK_ADVICE, usesDisk);
  guard(sqlite, 'node:sqlite', ['DatabaseSync'], DISK_ADVICE, ([path]) => path !== ':memory:');
  const others = functionsOf(sqlite).filter((name) => !/^(?:StatementSync|Session)$/.test(name));
  guard(sqlite, 'node:sqlite', others, DISK_ADVICE);
}
