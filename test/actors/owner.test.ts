import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { ReplicaHooks } from '../../src/actors/consensus/applied-log.ts';
import type { ReplicaStatus } from '../../src/actors/consensus/messages.ts';
import {
  type AgentBoot,
  recordAgentBoot,
  type StoredMembership,
} from '../../src/actors/consensus/owner-records.ts';
import { type SpawnedOwner, spawnOwner } from '../../src/actors/consensus/spawn-owner.ts';
import { createNactHost } from '../../src/actors/host/nact-host.ts';
import type { ActorHost } from '../../src/actors/host/system.ts';
import type { ReplicaMessage } from '../../src/actors/raft/messages.ts';
import type { OwnershipAnswer, OwnershipCommand } from '../../src/ports/ownership/types.ts';
import type { Storage } from '../../src/ports/storage.ts';
import { encodeCommand } from '../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';
import { systemClock } from '../../src/system/clock.ts';
import { systemRandom } from '../../src/system/random.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { runStepsWithoutClock } from '../../src/util/steps.ts';
import { MemoryStorage } from '../storage/memory-storage.ts';
import { until } from '../util/until.ts';

const VOTERS = ['a', 'b', 'c'];
const register: OwnershipCommand = { type: 'register', vm: 'vm1', host: 'a' };

type Propose = Extract<ReplicaMessage, { readonly type: 'propose' }>;

/** A replica that the test controls: proposals wait until the test applies them. */
class HeldReplica {
  readonly proposed: Propose[] = [];
  hooks: ReplicaHooks | null = null;
  #index = 0;

  readonly spawn = (hooks: ReplicaHooks): never => {
    this.hooks = hooks;
    const tell = (message: ReplicaMessage): 'accepted' => {
      if (message.type === 'propose') this.proposed.push(message);
      return 'accepted';
    };
    return { path: '/replica', incarnation: 1, tell } as never;
  };

  async next(): Promise<Propose> {
    await until(() => this.proposed.length > 0, 'a proposal');
    return this.proposed.shift() ?? assert.fail();
  }

  /** Applies a command as if the cluster had committed it, whichever host proposed it. */
  execute(command: Uint8Array): Uint8Array {
    this.#index += 1;
    const answer = this.hooks?.application.execute(command, this.#index) ?? assert.fail();
    this.hooks?.onApplied(this.#index);
    return answer;
  }

  async applyNext(): Promise<void> {
    const { command, done } = await this.next();
    done(succeeded(this.execute(command)));
  }
}

interface TestOwner extends SpawnedOwner {
  readonly host: ActorHost;
  readonly held: HeldReplica;
  readonly halted: DwcpError[];
}

const begin = (
  storage: Storage,
  voters: readonly string[] = VOTERS,
): Promise<AgentBoot & StoredMembership> =>
  toPromise((done) =>
    runStepsWithoutClock(
      recordAgentBoot({ host: 'a', storage, random: systemRandom(), voters }),
      done,
    ),
  );

async function startOwner(storage: Storage = new MemoryStorage(setImmediate)): Promise<TestOwner> {
  const boot = await begin(storage);
  const host = createNactHost({ clock: systemClock() });
  const held = new HeldReplica();
  const halted: DwcpError[] = [];
  const owner = spawnOwner(host, {
    host: 'a',
    voters: VOTERS,
    dataDir: '/data/a',
    boot,
    storage,
    spawnReplica: held.spawn,
    onHalt: (error) => void halted.push(error),
  });
  return { ...owner, host, held, halted };
}

function propose(
  { ownership }: TestOwner,
  command: OwnershipCommand,
  timeoutMs: number | null = null,
): Promise<Outcome<OwnershipAnswer>> {
  return new Promise((resolve) => ownership.propose([command], timeoutMs, resolve));
}

const stop = ({ host }: TestOwner): Promise<void> => new Promise((done) => host.shutdown(done));

describe('the ownership actor', () => {
  it('commits a record of its boot to the log before it proposes any other command', async () => {
    const owner = await startOwner();
    const answer = propose(owner, register);
    const first = await owner.held.next();
    await new Promise((resolve) => setTimeout(resolve, 5));
    assert.equal(owner.held.proposed.length, 0);
    first.done(succeeded(owner.held.execute(first.command)));
    await owner.held.applyNext();
    assert.deepEqual(await answer, succeeded({ ok: true, vm: owner.ownership.get('vm1') }));
    assert.equal(owner.ownership.get('vm1')?.owner, 'a');
    await stop(owner);
  });

  it('sends a batch at once and in order, and answers for its last command', async () => {
    const owner = await startOwner();
    await owner.held.applyNext();
    const unregister = { type: 'unregister', vm: 'vm1', host: 'a', epoch: 1 } as const;
    const answer = toPromise<OwnershipAnswer>((done) =>
      owner.ownership.propose([register, unregister, register], null, done),
    );
    await until(() => owner.held.proposed.length === 3, 'the whole batch');
    while (owner.held.proposed.length > 0) await owner.held.applyNext();
    assert.equal((await answer).vm?.epoch, 2);
    await stop(owner);
  });

  it('reports ownership changes in log order, before it answers the command that caused them', async () => {
    const owner = await startOwner();
    const received: string[] = [];
    owner.ownership.onChange((vm, now) => received.push(`${vm} ${now?.owner} ${now?.epoch}`));
    await owner.held.applyNext();
    const answer = propose(owner, register).then(() => received.push('answered'));
    await owner.held.applyNext();
    owner.held.execute(
      encodeCommand({ type: 'claim', vm: 'vm1', epoch: 1, host: 'b', operator: 'olga' }),
    );
    await answer;
    assert.deepEqual(received, ['vm1 a 1', 'vm1 b 2', 'answered']);
    await stop(owner);
  });

  it('reports the ownership changes that a restored snapshot brings', async () => {
    const owner = await startOwner();
    const received: string[] = [];
    owner.ownership.onChange((vm, now) => received.push(`${vm} ${now?.owner ?? 'gone'}`));
    const other = new OwnershipMachine();
    other.apply({ type: 'register', vm: 'vm7', host: 'c' });
    owner.held.hooks?.application.restore(other.encode());
    assert.deepEqual(received, ['vm7 c']);
    assert.deepEqual(
      owner.ownership.list().map(({ vm }) => vm),
      ['vm7'],
    );
    await stop(owner);
  });

  it('proposes a command again if its outcome is unknown', async () => {
    const owner = await startOwner();
    await owner.held.applyNext();
    const answer = propose(owner, register);
    const lost = await owner.held.next();
    owner.held.execute(lost.command);
    lost.done(failed(new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', 'the session is forgotten')));
    await owner.held.applyNext();
    assert.equal((await answer).ok, true);
    await stop(owner);
  });

  it('holds commands until its boot record is applied, and fails only those whose timeout expires meanwhile', async () => {
    const owner = await startOwner();
    const patient = propose(owner, register);
    const hasty = await propose(owner, register, 5);
    assert.equal(hasty.ok ? 'ok' : hasty.error.code, 'ERR_DWCP_NO_QUORUM');
    await owner.held.applyNext();
    await owner.held.applyNext();
    assert.equal((await patient).ok, true);
    assert.equal(owner.held.proposed.length, 0);
    await stop(owner);
  });

  it('halts at every start if its data directory is a copy', async () => {
    const storage = new MemoryStorage(setImmediate);
    for (let start = 0; start < 3; start += 1) {
      const owner = await startOwner(storage);
      const waiting = propose(owner, register);
      const other: OwnershipCommand = { type: 'begin', host: 'a', bootCount: 1, nonce: 'original' };
      owner.held.execute(encodeCommand(other));
      await owner.held.applyNext();
      await until(() => owner.halted.length > 0, 'halted');
      assert.equal(owner.halted[0]?.code, 'ERR_DWCP_STORAGE');
      assert.match(String(owner.halted[0]?.message), /\/data\/a is a copy/);
      const answer = await waiting;
      assert.equal(answer.ok ? 'ok' : answer.error.code, 'ERR_DWCP_STORAGE');
      await stop(owner);
    }
  });

  it('halts when an agent on a copy of its data directory logs a later boot', async () => {
    const owner = await startOwner();
    await owner.held.applyNext();
    owner.held.execute(encodeCommand({ type: 'begin', host: 'a', bootCount: 2, nonce: 'copy' }));
    await until(() => owner.halted.length > 0, 'halted');
    const answer = await propose(owner, register);
    assert.equal(answer.ok ? 'ok' : answer.error.code, 'ERR_DWCP_STORAGE');
    await stop(owner);
  });

  it('halts exactly once when the disk that holds its log fails', async () => {
    const owner = await startOwner();
    const status = { voters: VOTERS, leader: null, term: 3, commitIndex: 0, appliedIndex: 0 };
    const halted = {
      ...status,
      phase: 'halted',
      problem: "this host's consensus service has stopped: EIO",
    };
    owner.held.hooks?.onStatus({ ...status, phase: 'running', problem: null } as never);
    assert.equal(owner.halted.length, 0);
    owner.held.hooks?.onStatus(halted as never);
    owner.held.hooks?.onStatus(halted as never);
    assert.deepEqual(
      owner.halted.map(({ code, message, hint }) => [code, message, hint !== null]),
      [['ERR_DWCP_STORAGE', `cannot write the cluster's log in /data/a: ${halted.problem}`, true]],
    );
    await stop(owner);
  });

  it('reports the cluster status as its replica sees it', async () => {
    const owner = await startOwner();
    assert.equal(owner.ownership.group().problem, "the cluster's log is still being loaded");
    const status = { voters: VOTERS, leader: 'b', term: 3, commitIndex: 0, appliedIndex: 0 };
    owner.held.hooks?.onStatus({ ...status, problem: null } as unknown as ReplicaStatus);
    await owner.held.applyNext();
    assert.deepEqual(owner.ownership.group(), {
      voters: VOTERS,
      leader: 'b',
      term: 3,
      commitIndex: 1,
      appliedIndex: 1,
      problem: null,
      cluster: {
        identity: null,
        upgradeWaitsFor: ['b', 'c'],
        disagreeing: [],
        isOutvoted: false,
        problem: null,
      },
    });
    await stop(owner);
  });
});

describe('the stored boot record of the ownership actor', () => {
  it('gets a higher boot count and a new nonce at every start', async () => {
    const storage = new MemoryStorage(setImmediate);
    const [first, second] = [await begin(storage), await begin(storage)];
    assert.deepEqual([first.bootCount, second.bootCount], [1, 2]);
    assert.notEqual(first.nonce, second.nonce);
  });

  it('keeps the initial voters even if the configuration changes later', async () => {
    const storage = new MemoryStorage(setImmediate);
    await begin(storage);
    const { initialVoters, isJoined, replicaIdentity } = await begin(storage, ['a', 'b']);
    assert.deepEqual(
      { initialVoters, isJoined, replicaIdentity },
      { initialVoters: VOTERS, isJoined: true, replicaIdentity: null },
    );
  });

  it('is refused as corrupt if it is malformed', async () => {
    const storage = new MemoryStorage(setImmediate);
    const value = new TextEncoder().encode('{"life":"many"}');
    await toPromise<void>((done) => storage.put('owner/life', value, done));
    await assert.rejects(begin(storage), { code: 'ERR_DWCP_CORRUPT' });
  });
});
