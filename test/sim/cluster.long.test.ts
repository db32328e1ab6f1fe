/**
 * The `cluster` scenario: seeds pass on correct code, and every checker catches the bug planted for
 * it.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupOptions } from '../../sim/agents/group.ts';
import { calmPlan, type FaultPlan, simulate } from '../../sim/index.ts';
import { clusterScenario } from '../../sim/scenarios/cluster.ts';
import type { OwnershipCommand } from '../../src/ports/ownership/types.ts';
import type { Application } from '../../src/protocols/consensus/application.ts';
import { decodeCommand, encodeAnswer, encodeCommand } from '../../src/protocols/ownership/codec.ts';
import { SegmentWriter } from '../../src/storage/raft-log/segment-writer.ts';
import { assertFound } from './planted.ts';

const small = { timing: { chaosUs: 20_000_000 }, workload: { operations: 400 } };
const SEEDS = 30;

test('with all fault types enabled, clusters of three and five hosts show no violation', () => {
  const sometimes = new Set<string>();
  for (const hosts of [3, 5]) {
    for (const seed of [5, 6, 7]) {
      const result = simulate(clusterScenario(), { seed, hosts, ...small });
      assert.equal(result.violation, null);
      assert.ok(result.history.filter(({ returnUs }) => returnUs !== null).length > 100);
      for (const [label, count] of Object.entries(result.sometimes)) {
        if (count > 0) sometimes.add(label);
      }
    }
  }
  assert.ok(sometimes.has('a snapshot was restored'));
  assert.ok(sometimes.has('a VM was unregistered'));
});

test('a simulated run rotates log segments and overflows the session table without a violation', (context) => {
  const begin = context.mock.method(SegmentWriter.prototype, 'begin');
  const { violation, sometimes } = simulate(clusterScenario(), { seed: 47, hosts: 3, ...small });
  assert.equal(violation, null);
  assert.ok(sometimes['strangers opened more sessions than the group keeps']);
  // A log that never rotates begins one segment only.
  assert.ok(begin.mock.callCount() > 10, `${begin.mock.callCount()} segments`);
});

/**
 * These seeds found: a leader that resent a corrupt snapshot forever; a disk that misdirected a
 * log's last write; and a linearizability search that took too long.
 */
test('seeds that failed in earlier campaigns now pass', () => {
  for (const seed of [5656, 5818, 13730, 10051]) {
    assert.equal(simulate(clusterScenario(), { seed }).violation, null, `seed ${seed}`);
  }
});

function assertCaught(
  checker: string,
  options: Partial<GroupOptions>,
  plan: FaultPlan | null = null,
): void {
  const given = { ...small, ...(plan === null ? {} : { plan }) };
  const run = (seed: number) => simulate(clusterScenario(options), { seed, ...given });
  assertFound({ checker, seeds: SEEDS, run });
}

type Rewrite = (command: OwnershipCommand, host: string) => OwnershipCommand | null;

/**
 * Executes each command as rewritten by `rewrite`. Null skips the command and makes up an answer.
 */
const executing =
  (rewrite: Rewrite): NonNullable<GroupOptions['tamper']> =>
  (application, { name }): Application => ({
    execute: (bytes, index) => {
      const command = decodeCommand(bytes);
      if (command === null) return application.execute(bytes, index);
      const other = rewrite(command, name);
      if (other !== null) return application.execute(encodeCommand(other), index);
      return encodeAnswer({ ok: true, vm: null });
    },
    encode: () => application.encode(),
    restore: (bytes) => application.restore(bytes),
  });

/** All hosts repeatedly lose power while their disks are slow. */
const powerLosses: FaultPlan = {
  ...calmPlan,
  disk: { latencyMinUs: 5_000, latencyMaxUs: 20_000 },
  faults: Array.from({ length: 12 }, (_, at) => at).flatMap((at) =>
    [0, 1, 2].map((host) => ({
      kind: 'crash' as const,
      host,
      atUs: at * 1_500_000,
      forUs: 300_000,
    })),
  ),
};

test('a log that acknowledges unsynced writes is caught by conflicting commands at one index', () => {
  const lying: Partial<GroupOptions> = {
    tamperLog: (log, host) => ({
      saveSnapshot: log.saveSnapshot.bind(log),
      close: log.close.bind(log),
      readSnapshot: log.readSnapshot.bind(log),
      verifySnapshot: log.verifySnapshot.bind(log),
      write: (write, done) => {
        log.write(write, () => {});
        host.after(0, 'planted', () => done({ ok: true, value: undefined }));
      },
    }),
  };
  assertCaught('group-log', lying, powerLosses);
});

test('a command that all hosts acknowledge but skip is caught by the client history', () => {
  assertCaught('linearizability', {
    tamper: executing((command) => (command.type === 'claim' ? null : command)),
  });
});

test('a command that one host applies differently is caught by comparing states', () => {
  const renamed: Rewrite = (command, host) =>
    command.type === 'claim' && host === 'host-1' ? { ...command, operator: 'eve' } : command;
  assertCaught('same-state', { tamper: executing(renamed) });
});

test('two owners of a VM in one epoch are caught as soon as two hosts report them', () => {
  const usurped: Rewrite = (command, host) =>
    command.type === 'claim' && host === 'host-2' ? { ...command, host } : command;
  assertCaught('epochs', { tamper: executing(usurped) });
});

test('a log that never responds is reported as a stuck cluster', () => {
  assertCaught('progress', {
    tamperLog: (log) => ({
      saveSnapshot: log.saveSnapshot.bind(log),
      close: log.close.bind(log),
      readSnapshot: log.readSnapshot.bind(log),
      verifySnapshot: log.verifySnapshot.bind(log),
      write: (write) => log.write(write, () => {}),
    }),
  });
});
