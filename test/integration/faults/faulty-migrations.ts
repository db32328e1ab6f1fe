/** Three agents repeatedly migrate one guest while faults are injected. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import type { AdminClient } from '../../../src/agent/admin-client.ts';
import type { MigrationReceipt } from '../../../src/api.ts';
import type { DemoCluster } from '../../../src/lab/cluster.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { bundled } from '../../util/bundled.ts';
import { clientOf, ready, startCluster } from '../../util/cluster.ts';
import { assertNoDifference } from '../../util/no-difference.ts';
import { until } from '../../util/until.ts';
import type { Arm } from './arms.ts';
import type { Census, SeenGuest } from './census.ts';
import type { Draw } from './draw.ts';
import { armFailPoint, disarmFailPoint, isArmed } from './fail-point.ts';
import type { Scenario } from './scenarios.ts';

const DWCP = fileURLToPath(new URL('../../../../bin/dwcp.js', import.meta.url));
const GUEST = 'vm';
const RECORDS = ['fence', 'guest', 'arrival', 'incoming', 'outgoing'] as const;
const NODES = ['a', 'b', 'c'] as const;
/**
 * At this rate the first round lasts about 500 ms, so a fault can hit its middle even on a busy
 * machine.
 */
const PACE_BYTES_PER_SEC = 32 * 2 ** 20;
/** The first round then lasts seconds, and outlasts a slow disk or a stalled process. */
const HELD_BYTES_PER_SEC = 2 * 2 ** 20;
const SETTLED_WITHIN_MS = 90_000;
const POLL_MS = 20;
/**
 * How long to check explicitly that a frozen guest does not resume. It is also watched for the rest
 * of the migration.
 */
const WATCH_MS = 300;
/**
 * Enough for a busy machine to notice a dead agent, and far less than the minutes that a source may
 * wait for its destination.
 */
const GAP_MS_MAX = 5_000;

type Ending = MigrationReceipt | DwcpError;

export class FaultyMigrations {
  readonly #cluster: DemoCluster;
  readonly #arm: Arm;
  readonly #census: Census;
  #operations = 0;
  #splitBrain: string | null = null;
  #isWatching = true;
  readonly #watching: Promise<void>;

  private constructor(cluster: DemoCluster, arm: Arm) {
    this.#cluster = cluster;
    this.#arm = arm;
    this.#census = arm.census(cluster);
    this.#watching = this.#watch();
  }

  static async start(arm: Arm): Promise<FaultyMigrations> {
    const cluster = await startCluster({
      settings: arm.settings,
      program: await bundled(new URL('./faulty-agent.js', import.meta.url)),
      environment: (directory, node) => ({ DWCP_FAIL_POINT: failPointFile(directory, node) }),
    });
    const migrations = new FaultyMigrations(cluster, arm);
    await migrations.#client('a').startGuest(arm.kind, GUEST, arm.options);
    return migrations;
  }

  async stop(): Promise<void> {
    this.#isWatching = false;
    await this.#watching;
    this.#census.close();
    await this.#cluster.stop();
    this.#arm.dispose();
  }

  async fail(scenario: Scenario, draw: Draw): Promise<void> {
    const home = await this.#settled();
    const others = NODES.filter((node) => node !== home.node);
    const away = others[draw.below(others.length)] ?? 'a';
    await ready(this.#cluster);
    await this.#census.resetGap(home);
    const victim = scenario.victim === 'source' ? home.node : away;
    const failPointHost = scenario.seenBy === 'source' ? home.node : away;
    const path = failPointFile(this.#cluster.directory, failPointHost);
    // Do not kill both agents after `fenced` was sent, because it would be unpredictable whether
    // the destination had committed.
    const isDouble =
      scenario.action === 'kill' && scenario.step !== 'after send fenced' && draw.below(3) === 0;
    const isHeld = scenario.action === 'kill' && scenario.delayMs > 0;
    if (!isHeld) armFailPoint(path, { ...scenario, pid: this.#cluster.pid(victim) });
    let ending = 'none';
    const pace = isHeld || needsRunningGuest(scenario) ? HELD_BYTES_PER_SEC : PACE_BYTES_PER_SEC;
    const migration = this.#migrate(home.node, away, pace).then((result) => {
      ending = describe(result);
      return result;
    });
    if (isHeld) await this.#killInRound(victim, home.node, away);
    // The last steps come after the receipt.
    await this.#until(
      () => !isArmed(path),
      () => `the step, before this ending: ${ending}`,
    );
    if (needsRunningGuest(scenario)) await this.#hurry(home.node);
    if (scenario.action === 'kill') {
      await this.#cluster.waitForExit(victim);
      if (victim === away) await this.#withoutDestination(scenario, home, migration);
      await delay(draw.below(100));
      await this.#comeBack(victim, victim === home.node ? away : home.node, isDouble, draw);
      if (pace === HELD_BYTES_PER_SEC) await this.#hurryAfterRestart(home.node);
    }
    const end = await this.#settled();
    disarmFailPoint(path);
    const ends = end.node === home.node ? 'source' : 'destination';
    if (scenario.ends !== 'either' && scenario.ends !== ends) {
      assert.fail(`it runs at the ${ends}, not ${scenario.ends}: ${await this.#migrations()}`);
    }
    const result = await migration;
    if (!isDouble) assertEnding(result, { ...scenario, ends });
    await this.#assertNothingLeft(end);
  }

  /**
   * A migration survives an agent's death only if that agent has stored its record. The rounds do
   * not wait for the records, so the test must.
   */
  async #killInRound(victim: string, from: string, to: string): Promise<void> {
    let id = '';
    await this.#until(async () => {
      const migrations = await this.#client(from).migrations();
      const records = [...this.#records(from, 'outgoing'), ...this.#records(to, 'incoming')];
      const migration = migrations.find(
        ({ migrationId, ackedBytes }) =>
          ackedBytes > 0 &&
          records.includes(`${from}/outgoing/${migrationId}`) &&
          records.includes(`${to}/incoming/${migrationId}`),
      );
      id = migration?.migrationId ?? '';
      return migration !== undefined;
    }, 'pages arrive, and both hosts have noted the move');
    await this.#cluster.crash(victim);
    if (victim === to) await this.#client(from).limitMigration(id, PACE_BYTES_PER_SEC);
  }

  async #hurry(source: string): Promise<void> {
    const client = this.#client(source);
    const held = (await client.migrations()).findLast(({ phase }) => phase === 'precopy');
    if (held !== undefined) await client.limitMigration(held.migrationId, PACE_BYTES_PER_SEC);
  }

  /** A restarted source keeps its migration's low limit. */
  async #hurryAfterRestart(source: string): Promise<void> {
    for (const record of this.#records(source, 'outgoing')) {
      const id = record.slice(record.lastIndexOf('/') + 1);
      await this.#client(source)
        .limitMigration(id, PACE_BYTES_PER_SEC)
        .catch(({ code }) => assert.equal(code, 'ERR_DWCP_MIGRATION_UNKNOWN'));
    }
  }

  /**
   * Restarts the victim. With `isDouble` the other agent is killed too, and either may restart
   * first.
   */
  async #comeBack(victim: string, other: string, isDouble: boolean, draw: Draw): Promise<void> {
    if (!isDouble) return this.#cluster.restart(victim);
    await this.#cluster.crash(other);
    const order = draw.shuffled([victim, other]);
    for (const node of order) {
      await this.#cluster.restart(node);
      await delay(draw.below(200));
    }
  }

  /** Checks the source's behaviour while the destination's agent is dead. */
  async #withoutDestination(
    scenario: Scenario,
    home: SeenGuest,
    migration: Promise<Ending>,
  ): Promise<void> {
    if (scenario.isUnknown) {
      await this.#assertUnknown(home);
      if (scenario.isClaimed) await this.#claim(home);
      return;
    }
    if (scenario.ends === 'destination' || scenario.isWaiting) return;
    assertEnding(await migration, scenario);
    await this.#until(async () => (await this.#stateOf(home)) === 'running', 'it goes on at home');
    if (scenario.isFrozen) return;
    await this.#until(async () => {
      const account = await this.#census.account(home);
      if (account === null) return false;
      assert.ok(account.longestGapMs < GAP_MS_MAX, 'hardly a gap');
      return true;
    }, 'the guest reports');
  }

  async #assertUnknown(home: SeenGuest): Promise<void> {
    const client = this.#client(home.node);
    // Poll, because the source first waits briefly for the log's decision.
    await this.#until(async () => {
      const waiting = (await client.migrations()).find(({ phase }) => phase === 'outcomeUnknown');
      if (waiting === undefined) return false;
      assert.equal(waiting.error?.code, 'ERR_DWCP_OUTCOME_UNKNOWN');
      return /dwcp vm claim vm --host-is-fenced/.test(waiting.error.hint ?? '');
    }, 'the source says that it waits for the destination');
    await this.#until(
      async () => (await client.guests()).some(({ state }) => state === 'outcomeUnknown'),
      'so does the guest',
    );
    const untilMs = performance.now() + WATCH_MS;
    while (performance.now() < untilMs) {
      assert.equal(await this.#stateOf(home), 'frozen', 'it never resumes by itself');
      await delay(POLL_MS);
    }
  }

  /**
   * The guest stays frozen across restarts of its agent, and resumes only when an operator's claim
   * is in the log.
   */
  async #claim(home: SeenGuest): Promise<void> {
    await this.#cluster.crash(home.node);
    assert.equal(await this.#stateOf(home), 'frozen');
    await this.#cluster.restart(home.node);
    await this.#assertUnknown(home);
    const config = ['--config', join(this.#cluster.directory, `${home.node}.yaml`)];
    for (const list of [['vm', 'list'], ['migrations']]) {
      const { stdout } = await dwcp(...list, ...config);
      assert.match(stdout, /ERR_DWCP_OUTCOME_UNKNOWN/);
      assert.match(stdout, /dwcp vm claim vm --host-is-fenced/);
    }
    await dwcp('vm', 'claim', GUEST, '--host-is-fenced', ...config);
    await this.#until(async () => (await this.#stateOf(home)) === 'running', 'claimed, it runs');
  }

  /**
   * Waits until all agents are back, exactly one guest process exists, exactly one host lists it,
   * and no migration is running.
   */
  async #settled(): Promise<SeenGuest> {
    let seen: readonly SeenGuest[] = [];
    let reports: readonly string[] = [];
    const isSettled = async (): Promise<boolean> => {
      seen = await this.#census.take();
      const lists = await Promise.all(
        NODES.map(async (node) =>
          (await this.#client(node).guests()).map((guest) => `${node} ${guest.state}`),
        ),
      );
      reports = lists.flat();
      const [only] = seen;
      const goesOn = NODES.some((node) => this.#records(node, 'outgoing').length > 0);
      const isOne = seen.length === 1 && reports.length === 1;
      return isOne && reports[0] === `${only?.node} running` && !goesOn;
    };
    await this.#until(isSettled, async () => {
      const migrations = await this.#migrations();
      return `one guest runs; seen ${JSON.stringify(seen)}, said ${reports}, moves ${migrations}`;
    });
    const [only] = seen;
    assert.ok(only !== undefined);
    await this.#assertWorks(only);
    return only;
  }

  async #assertWorks(guest: SeenGuest): Promise<void> {
    await this.#until(async () => {
      const account = await this.#census.account(guest);
      if (account === null) return false;
      assert.ok(account.invariantHeld, 'the accounts add up, no operation is missing or doubled');
      assert.ok(account.operations >= this.#operations, 'it never goes back');
      const isProgress = account.operations > this.#operations;
      this.#operations = account.operations;
      return isProgress;
    }, 'the guest works');
    assert.equal(this.#splitBrain, null);
  }

  async #assertNothingLeft(end: SeenGuest): Promise<void> {
    await this.#until(
      () => {
        const left = NODES.flatMap((node) => this.#records(node, ...RECORDS));
        return left.length === 1 && left[0] === `${end.node}/guest/${GUEST}`;
      },
      () => `no record is left behind: ${NODES.flatMap((node) => this.#records(node, ...RECORDS))}`,
    );
  }

  #records(node: string, ...kinds: readonly string[]): readonly string[] {
    return kinds.flatMap((kind) => {
      try {
        const names = readdirSync(join(this.#cluster.directory, node, 'data', kind));
        return names.map((name) => `${node}/${kind}/${name}`);
      } catch {
        return [];
      }
    });
  }

  async #stateOf(guest: SeenGuest): Promise<SeenGuest['state'] | 'gone'> {
    const seen = await this.#census.take();
    return seen.find(({ pid }) => pid === guest.pid)?.state ?? 'gone';
  }

  async #migrations(): Promise<string> {
    const lists = await Promise.all(NODES.map((node) => this.#client(node).migrations()));
    return NODES.map((node, index) => `${node}: ${JSON.stringify(lists[index])}`).join(' ');
  }

  #migrate(from: string, to: string, maxBandwidth: number): Promise<Ending> {
    return this.#client(from)
      .migrate(GUEST, { to, maxBandwidth }, () => {})
      .catch((error: unknown) => {
        assert.ok(error instanceof DwcpError, String(error));
        return error;
      });
  }

  #client(node: string): AdminClient {
    return clientOf(this.#cluster, node);
  }

  async #until(
    holds: () => boolean | Promise<boolean>,
    what: string | (() => string | Promise<string>),
  ): Promise<void> {
    const poll = async (): Promise<boolean> => {
      if (await holds()) return true;
      assert.equal(this.#splitBrain, null);
      return false;
    };
    const options = { withinMs: SETTLED_WITHIN_MS, everyMs: POLL_MS };
    if (typeof what === 'string') await until(poll, what, options);
    else await until(poll, 'the next stage of the migration', { ...options, seen: what });
  }

  async #watch(): Promise<void> {
    while (this.#isWatching) {
      this.#splitBrain ??= await this.#census.splitBrain();
      await delay(POLL_MS);
    }
  }
}

/**
 * A late cut may find the guest paused, and the source then waits only for the allowed downtime.
 */
function needsRunningGuest({ action, delayMs, ends }: Scenario): boolean {
  return action === 'cutLink' && delayMs > 0 && ends === 'destination';
}

function dwcp(...args: readonly string[]): Promise<{ readonly stdout: string }> {
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  return promisify(execFile)(process.execPath, [DWCP, ...args], { env });
}

function failPointFile(directory: string, node: string): string {
  return join(directory, `${node}.fail-point`);
}

function assertEnding(ending: Ending, { action, ends, isClaimed, victim }: Scenario): void {
  assertNoDifference(ending);
  if (!(ending instanceof DwcpError)) {
    assert.equal(ends, 'destination', 'a receipt says where the guest is');
    assert.equal(ending.memory, 'direct', describe(ending));
    if (action === 'cutStream') assert.equal(ending.verified, true, 'bit for bit');
    return;
  }
  // If the source was killed, its client learns only that the agent is unreachable.
  if (action === 'kill' && (victim === 'source' || isClaimed)) return;
  assert.equal(ends, 'source', `an error says where the guest is: ${describe(ending)}`);
  assert.equal(ending.code, 'ERR_DWCP_PEER_UNREACHABLE', describe(ending));
  assert.match(ending.hint ?? '', /"vm" (keeps running|runs) at the source/, 'it says where it is');
}

function describe(ending: Ending): string {
  if (!(ending instanceof DwcpError)) return JSON.stringify(ending);
  return `${ending.code} ${ending.message} (${ending.hint})`;
}
