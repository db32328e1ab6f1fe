/** The cluster's settings, on whole simulated agents. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AgentOptions } from '../../sim/agents/agent-options.ts';
import { validateSettingKey } from '../../src/actors/settings/keys.ts';
import { overridesIn, validateSetting } from '../../src/actors/settings/settings.ts';
import type { Backup, RestoreReport } from '../../src/ports/recovery.ts';
import type { SettingValue } from '../../src/ports/settings.ts';
import {
  DEFAULT_SETTINGS,
  SETTING_KEYS,
  SETTINGS,
  type SettingKey,
  validSettings,
} from '../../src/protocols/settings/table.ts';
import type { Completion, Outcome } from '../../src/util/errors.ts';
import { Group, refusal } from '../sim/agent-group.ts';
import { seed } from '../util/seed.ts';

const VOTERS = ['a', 'b', 'c'];

class Cluster extends Group {
  constructor(options: Partial<AgentOptions> = {}, voters = VOTERS, strangers: string[] = []) {
    super([...voters, ...strangers], voters, strangers, options, seed);
    const isUp = (host: string): boolean => this.runs(host) && this.node(host).log.hasCaughtUp;
    this.until(() => voters.every(isUp), 'all run');
  }

  outcomeOf<T>(command: (done: Completion<T>) => void): Outcome<T> {
    const outcomes: Outcome<T>[] = [];
    command((outcome) => outcomes.push(outcome));
    this.until(() => outcomes.length > 0, 'an answer');
    return outcomes[0] ?? assert.fail();
  }

  set(host: string, key: SettingKey, value: SettingValue | null): string {
    return refusal(this.outcomeOf<void>((done) => this.node(host).settings.set(key, value, done)));
  }

  awaits(hosts: readonly string[], key: SettingKey, value: SettingValue): void {
    const hasValue = (host: string): boolean =>
      this.runs(host) && this.node(host).vms.knowledge.settings()[key] === value;
    this.until(() => hosts.every(hasValue), `${key} is ${value}`);
  }

  listed(host: string, key: SettingKey) {
    return this.node(host)
      .settings.list()
      .find((each) => each.key === key);
  }
}

test('a setting takes units, and refuses a number that was meant in another unit', () => {
  for (const [key, text, value] of [
    ['failover.leaseMs', '2min', 120_000],
    ['fencing.afterMs', '1 min 30 s', 90_000],
    ['fencing.timeoutMs', '1500ms', 1500],
    ['fencing.monitorMs', '0', 0],
    ['migrations.maxBandwidth', '1MiB/s', 2 ** 20],
  ] as const)
    assert.equal(validateSetting(key, text), value);
  for (const [key, text, message] of [
    ['fencing.afterMs', '300', /is only 300 ms, but should be at least 5 s$/],
    ['fencing.afterMs', '0', /is only 0 ms/],
    ['fencing.afterMs', '2 weeks', /cannot be "2 weeks"/],
    ['fencing.monitorMs', '3600', /is only 3600 ms/],
    ['migrations.maxBandwidth', '100', /is only 100 B\/s/],
  ] as const)
    assert.throws(() => validateSetting(key, text), { code: 'ERR_DWCP_USAGE', message });
});

test('a stored value that can no longer be set still applies, with a warning', () => {
  const cluster = new Cluster({}, ['a']);
  assert.equal(cluster.set('a', 'fencing.afterMs', 300), 'done');
  cluster.awaits(['a'], 'fencing.afterMs', 300);
  assert.match(cluster.node('a').settings.warnings().join(), /afterMs is only 300 ms/);
});

test('every default is valid, and every option of a host overrides its own setting', () => {
  assert.deepEqual(
    validSettings((key) => DEFAULT_SETTINGS[key]),
    DEFAULT_SETTINGS,
  );
  for (const key of SETTING_KEYS) {
    const { hostOption, default: value } = SETTINGS[key];
    const nested = (hostOption ?? key)
      .split('.')
      .reduceRight<unknown>((inner, name) => ({ [name]: inner }), value);
    assert.deepEqual(overridesIn(Object(nested)), hostOption === null ? {} : { [key]: value });
  }
});

test('a lease is never so short that an election pauses the protected VMs', () => {
  const cluster = new Cluster({ group: () => ({ electionMs: 5_000 }) }, ['a']);
  assert.equal(cluster.listed('a', 'failover.leaseMs')?.value, 25_000);
  assert.equal(cluster.set('a', 'failover.leaseMs', 24_999), 'ERR_DWCP_USAGE');
  assert.equal(cluster.set('a', 'failover.leaseMs', 25_000), 'done');
});

test('a setting reaches every host and one that joins later, until it is unset', () => {
  const cluster = new Cluster({}, VOTERS, ['x']);
  assert.equal(cluster.set('a', 'failover.leaseMs', 30_000), 'done');
  cluster.awaits(VOTERS, 'failover.leaseMs', 30_000);
  assert.equal(refusal(cluster.join('x', 'a')), 'done');
  cluster.awaits(['x'], 'failover.leaseMs', 30_000);
  assert.equal(cluster.listed('x', 'failover.leaseMs')?.source, 'cluster');
  assert.equal(cluster.set('x', 'failover.leaseMs', null), 'done');
  cluster.awaits([...VOTERS, 'x'], 'failover.leaseMs', 20_000);
  assert.equal(cluster.listed('b', 'failover.leaseMs')?.source, 'default');
});

test("a host's own option wins, and every host lists it", () => {
  const cluster = new Cluster({ fencing: { afterMs: 5_000 } });
  assert.equal(cluster.set('a', 'fencing.afterMs', 9_000), 'done');
  const overrideCount = () =>
    Object.keys(cluster.listed('a', 'fencing.afterMs')?.overrides ?? {}).length;
  cluster.until(() => overrideCount() === 3, 'the reports');
  assert.deepEqual(cluster.listed('a', 'fencing.afterMs'), {
    key: 'fencing.afterMs',
    value: 5_000,
    source: 'host',
    clusterValue: 9_000,
    overrides: { a: 5_000, b: 5_000, c: 5_000 },
  });
});

test('a bad value in the log gives the default and a warning, and can be unset', () => {
  const cluster = new Cluster();
  const { settings } = cluster.node('a');
  for (const text of ['1999', '2000.5', '"soon"', '{"a":1}', 'not JSON', 'null']) {
    cluster.commits('a', {
      type: 'put',
      host: 'a',
      key: 'setting/failover.leaseMs',
      revision: 0,
      text,
    });
    assert.deepEqual([text, settings.effective['failover.leaseMs']], [text, 20_000]);
    assert.match(settings.warnings().join(), /failover\.leaseMs is not valid, so the default/);
    assert.equal(cluster.set('a', 'failover.leaseMs', null), 'done');
    assert.deepEqual(settings.warnings(), []);
  }
});

test('a voter that restarts without a quorum still knows the settings for its shutdown', () => {
  const cluster = new Cluster();
  assert.equal(cluster.set('a', 'shutdown.timeoutMs', 900_000), 'done');
  for (const host of VOTERS) cluster.host(host).crash();
  cluster.agents.restart(cluster.host('a'));
  cluster.until(() => cluster.runs('a'), 'a runs');
  assert.equal(cluster.node('a').settings.lastKnown().effective['shutdown.timeoutMs'], 900_000);
});

test('a restore adds the settings that the cluster lacks, and changes no other', () => {
  const [old, fresh] = [new Cluster(), new Cluster()];
  old.set('a', 'shutdown.vms', 'migrate');
  old.set('a', 'migrations.concurrent', 8);
  fresh.set('a', 'migrations.concurrent', 2);
  const backup = old.outcomeOf<Backup>((done) => old.node('b').recovery.backups.take(done));
  assert.ok(backup.ok);
  const { backups } = fresh.node('b').recovery;
  const report = fresh.outcomeOf<RestoreReport>((done) =>
    backups.restore(backup.value.text, null, done),
  );
  assert.deepEqual(report.ok && report.value.settings, ['shutdown.vms']);
  fresh.awaits(VOTERS, 'shutdown.vms', 'migrate');
  fresh.awaits(VOTERS, 'migrations.concurrent', 2);
});

test('under PBFT one voter cannot change a setting', () => {
  const voters = [...VOTERS, 'd'];
  const cluster = new Cluster({ group: () => ({ consensus: 'pbft' }) }, voters);
  cluster.until(
    () => voters.every((host) => cluster.node(host).log.machine.format.hasIdentity),
    'the format',
  );
  assert.equal(cluster.set('a', 'fencing.afterMs', 0), 'ERR_DWCP_CONSENT');
  assert.equal(cluster.node('a').settings.effective['fencing.afterMs'], 120_000);
  assert.equal(cluster.set('b', 'fencing.afterMs', 0), 'done');
  cluster.awaits(voters, 'fencing.afterMs', 0);
});

test('programs, fence devices, secrets and allow lists are refused with the reason', () => {
  for (const [key, kind] of [
    ['fencing.command', 'programs'],
    ['network.hook', 'programs'],
    ['fencing.hosts.a.password', 'fence devices'],
    ['identity.keyFile', 'secrets'],
    ['qemu.allow.paths', 'allow lists'],
  ] as const) {
    const message = new RegExp(`: ${kind} are never kept .* any member`);
    assert.throws(() => validateSettingKey(key), { message, hint: /each host's configuration/ });
  }
});

test('an unknown key gets a suggestion', () => {
  for (const key of [
    'fencing.afterms',
    'fencing.after',
    'fenceing.afterMs',
    'failover.afterMs',
    'afterMs',
  ])
    assert.throws(() => validateSettingKey(key), { hint: 'Did you mean fencing.afterMs?' });
  for (const key of ['link.streams', 'constructor', ''])
    assert.throws(() => validateSettingKey(key), { hint: /^"dwcp config get" lists/ });
});
