import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { encodeBackup } from '../recovery/backup-text.ts';
import { until } from '../util/until.ts';
import { Group, HOSTS, type Host } from './group.ts';
import { releaseProgram } from './release.ts';

test('a cluster keeps the VM definition quota of release 5b17db69 until its last host is upgraded', async (context) => {
  const program = releaseProgram('5b17db69');
  if (typeof program !== 'string') return context.skip(program.whyNot);
  const group = await Group.fresh();
  context.after(() => group.close());
  const clusterOf = async (host: Host) => (await group.status(host)).group.cluster;
  await Promise.all(
    HOSTS.map((host) => group.start(host, host === 'host-c' ? program : undefined)),
  );
  await group.gathered();
  await until(async () => (await clusterOf('host-a'))?.identity, 'an identity');
  const xml = `<domain><!--${'ü'.repeat(60_000)}--></domain>`;
  const spec = { xml, sharedDisks: [], host: 'host-a', epoch: 0, isSaved: false };
  const vms = Array.from({ length: 150 }, (_, at) => {
    const definition = {
      spec: { kind: 'libvirt', uuid: randomUUID(), ...spec },
      images: null,
    } as const;
    return { vm: `domain-${at}`, definition, rules: null };
  });
  const file = join(group.directory, 'backup.json');
  writeFileSync(file, encodeBackup({ cluster: 'lost', takenAtMs: 1, vms }));
  const countOn = async (host: Host): Promise<number> => {
    const { documents } = await group.ask(host, 'vm', 'list', '--defined');
    return (documents.at(-1) as readonly unknown[]).length;
  };

  const refused = await group.ask('host-a', 'restore', file);
  assert.match(JSON.stringify(refused), /rules, 8 MiB.*upgrade dwcp on host-c/);
  for (const host of HOSTS)
    await until(async () => (await countOn(host)) === 138, `138 on ${host}`);

  // The older release sends and takes a backup as one message, in the same format.
  const asOlder = (...args: string[]) => group.run(program, [...args, '--config', 'host-a.yaml']);
  const copy = join(group.directory, 'copy.json');
  const exchanges = [
    await group.ask('host-c', 'backup', copy),
    await asOlder('restore', copy),
    await asOlder('backup', copy),
    await group.ask('host-c', 'restore', copy),
  ];
  const sizes = exchanges.map(({ documents }) => {
    const { vms, kept } = Object(documents.at(-1));
    return (vms ?? kept)?.length;
  });
  assert.deepEqual(
    sizes,
    [138, 138, 138, 138],
    JSON.stringify(exchanges.map((each) => each.stderr)),
  );

  await group.stop('host-c');
  await group.start('host-c');
  await until(async () => (await clusterOf('host-a'))?.upgradeWaitsFor.length === 0, 'format 4');
  assert.equal((await group.ask('host-a', 'restore', file)).status, 0);
  for (const host of HOSTS)
    await until(async () => (await countOn(host)) === 150, `150 on ${host}`);
  assert.deepEqual((await clusterOf('host-a'))?.disagreeing, []);
});
