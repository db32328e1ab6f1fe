/**
 * Creates `saved/snapshot.tar.gz` by running release 3fe6deb. It holds three hosts whose log was
 * compacted after a snapshot, and a content cache filled by a migration. Run `node
 * dist/test/compat/make-saved.js` once; the archive is checked in.
 */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { AgentStatus } from '../../src/agent/admin/status-wire.ts';
import { until } from '../util/until.ts';
import { codeOf, type SavedAdmin } from './admin.ts';
import { Group, HOSTS, type Host } from './group.ts';
import { releaseProgram } from './release.ts';

const SAVED = fileURLToPath(new URL('../../../test/compat/saved/', import.meta.url));
/** The release takes a snapshot after so many entries. */
const SNAPSHOT_EVERY = 10_000;
const CLAIMS_AT_ONCE = 200;

const program = releaseProgram();
if (typeof program !== 'string') throw new Error(program.whyNot);
const group = await Group.onSaved('group.tar.gz');
try {
  await Promise.all(HOSTS.map((host) => group.start(host, program)));
  await group.gathered();
  // Keep most pages zero, because the others do not compress and the archive is checked in.
  await group.guest('host-a', 'cached', { memoryBytes: 2 ** 20, zeroShare: 0.9 });
  await group.guest('host-c', 'claimed', { memoryBytes: 2 ** 20 });
  const migrationResult = await group.ask('host-a', 'migrate', 'cached', '--to', 'host-b');
  if (migrationResult.status !== 0) throw new Error(migrationResult.stderr);
  await fillLog(group.admin('host-a'), group.admin('host-b'));
  for (const host of HOSTS) await group.guest(host, `last-${host}`, { memoryBytes: 2 ** 20 });
  const { owners, group: log } = await statusOf('host-b');
  const { contentCache } = await statusOf('host-b');
  await Promise.all(HOSTS.map((host) => group.stop(host)));
  writeFileSync(
    `${SAVED}snapshot.json`,
    `${JSON.stringify({ owners, log, cachedPages: contentCache?.pages }, null, 2)}\n`,
  );
  const directories = ['data', 'cache-host-b', 'dwcp-keys', 'content.secret', 'revoked'];
  const args = ['-C', group.directory, '--exclude=*.sock', '-Sczf', `${SAVED}snapshot.tar.gz`];
  execFileSync('tar', [...args, ...directories]);
} finally {
  await group.close();
}

/**
 * Fills the log by having two hosts claim one VM from each other. Every concurrent claim adds an
 * entry.
 */
async function fillLog(one: SavedAdmin, other: SavedAdmin): Promise<void> {
  for (let turn = 0; ; turn += 1) {
    const { group: log } = await statusOf('host-a');
    process.stderr.write(`${log.appliedIndex} entries\n`);
    if (log.appliedIndex > SNAPSHOT_EVERY) break;
    const admin = turn % 2 === 0 ? one : other;
    const claims = Array.from({ length: CLAIMS_AT_ONCE }, () =>
      admin.ask('Claim', { guest: 'claimed' }).catch(codeOf),
    );
    await Promise.all(claims);
  }
  one.close();
  other.close();
}

async function statusOf(host: Host): Promise<AgentStatus> {
  return await until(async () => {
    const { documents } = await group.ask(host, 'status');
    return (documents[0] as AgentStatus | undefined) ?? null;
  }, `${host} answers`);
}
