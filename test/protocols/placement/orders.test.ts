import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PlacementProblem } from '../../../src/ports/placement.ts';
import {
  type HeldMigration,
  MigrationOrderHandler,
  type PlanMigrationOrder,
} from '../../../src/protocols/placement/plans/orders.ts';
import { DwcpError, type ErrorCode, failed, succeeded } from '../../../src/util/errors.ts';

const MIGRATION: PlanMigrationOrder = {
  planId: 'p',
  operator: 'ann',
  vm: 'v',
  to: 'b',
  retries: 0,
  maxBandwidth: 0,
  maxDowntimeMs: 0,
  isWithdrawn: false,
};

/** Host a, which runs the VM v. */
class Source {
  trustsPeers = true;
  owner = 'a';
  held: HeldMigration | undefined;
  difference: PlacementProblem | null = null;
  guest: { migrationId: string | null } | undefined = { migrationId: null };
  readonly #orders = new MigrationOrderHandler({
    self: 'a',
    trustsPeers: () => this.trustsPeers,
    ownershipOf: (vm) => ({
      vm,
      owner: this.owner,
      epoch: 1,
      by: { type: 'registered' },
      migration: null,
    }),
    guest: () => this.guest,
    heldMigrationOf: () => this.held,
    verificationProblemOf: () => this.difference,
  });

  order(change: Partial<PlanMigrationOrder> = {}, planner = 'c'): string {
    const migration = { ...MIGRATION, ...change };
    const { effects, report } = this.#orders.step({ type: 'order', migration, planner });
    return [...effects, report].map(({ type }) => type).join(' ');
  }

  report(): unknown {
    return this.#orders.step({ type: 'order', migration: MIGRATION, planner: 'c' }).report;
  }

  end(code?: ErrorCode): string {
    const outcome = code ? failed(new DwcpError(code, '')) : succeeded(null);
    return this.#orders.step({ type: 'ended', migration: MIGRATION, planner: 'c', outcome }).report
      .type;
  }
}

test('a host that does not trust its peers migrates its VMs only for its own plans', () => {
  const source = new Source();
  source.trustsPeers = false;
  assert.deepEqual([source.order(), source.order({}, 'a')], ['failed', 'migrate moving']);
});

test('a source that restarted during the migration still reports a verification mismatch', () => {
  const problem = { code: 'ERR_DWCP_ARRIVED_DIFFERENT', message: '1 page differs', hint: null };
  const source = Object.assign(new Source(), { guest: undefined, owner: 'b', difference: problem });
  assert.deepEqual(source.report(), { type: 'moved', problem });
});

test('a duplicate migration order starts nothing, even after the VM has migrated back', () => {
  const source = new Source();
  assert.deepEqual([source.order(), source.order()], ['migrate moving', 'moving']);
  assert.deepEqual([source.end(), source.order()], ['moved', 'moved']);
});

test('a migration order is retried only if the source was busy, or under a new order number', () => {
  const source = new Source();
  source.order();
  assert.deepEqual([source.end('ERR_DWCP_LIMIT'), source.order()], ['busy', 'migrate moving']);
  assert.deepEqual([source.end('ERR_DWCP_TIMEOUT'), source.order()], ['failed', 'failed']);
  assert.equal(source.order({ retries: 1 }), 'migrate moving');
});

test('a repeated migration order changes the bandwidth limit only once, and a repeated withdrawal cancels only once', () => {
  const source = new Source();
  source.order();
  source.guest = { migrationId: 'm' };
  const twice = (change: Partial<PlanMigrationOrder>) => [
    source.order(change),
    source.order(change),
  ];
  assert.deepEqual(twice({ maxBandwidth: 5 }), ['limit moving', 'moving']);
  assert.deepEqual(twice({ isWithdrawn: true }), ['cancel moving', 'moving']);
});

test("a restarted source derives an order's outcome from its VM and the log", () => {
  const source = new Source();
  source.guest = { migrationId: 'of an operator' };
  assert.equal(source.order({ isWithdrawn: true }), 'busy');
  source.owner = 'b';
  assert.equal(source.order(), 'attribute moving');
  source.guest = undefined;
  assert.equal(source.order(), 'moved');
});

test('a held migration switches over when its plan says so, and is aborted if it cannot', () => {
  const source = new Source();
  const current = { isHolding: true, isCuttingOver: false, downtimeMs: 5, problem: null };
  const failing = (code: string) => ({ ...held, problem: { code, message: '', hint: null } });
  const held = { ...current, migrationId: 'm', to: 'b', predatesAgentStart: true };
  source.held = { ...held, predatesAgentStart: false };
  assert.equal(source.order({ hold: 'cutover' }), 'busy', "an operator's hold is left alone");
  source.held = held;
  assert.equal(source.order({ hold: 'keep' }), 'moving', 'as after a restart, nothing begins');
  source.held = failing('ERR_DWCP_GUEST_STATE');
  assert.equal(source.order({ hold: 'cutover' }), 'cutover moving', 'an old problem is no reason');
  source.held = failing('ERR_DWCP_NO_QUORUM');
  assert.equal(source.order({ hold: 'cutover' }), 'cutover moving');
  source.held = failing('ERR_DWCP_NOT_CONVERGING');
  assert.equal(source.order({ hold: 'cutover' }), 'giveUp moving');
  assert.equal(source.order({ hold: 'cancel' }), 'cancel moving');
  source.held = undefined;
  assert.equal(source.order({ hold: 'cancel' }), 'busy', 'a stopped plan begins nothing');
});
