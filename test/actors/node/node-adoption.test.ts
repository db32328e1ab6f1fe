import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { configuredInitialVoters } from '../../../src/actors/consensus/voters.ts';
import type { ActorRef } from '../../../src/actors/host/system.ts';
import { VmOffRecords } from '../../../src/actors/node/custody/off-records.ts';
import type { NodeMessage } from '../../../src/actors/node/messages.ts';
import { NodeView } from '../../../src/actors/view/view.ts';
import { VmAdopter } from '../../../src/actors/vms/adoption.ts';
import type { Guest } from '../../../src/ports/hypervisor.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../src/util/errors.ts';
import { Scene } from '../../protocols/vms/scene.ts';
import { InstantOwnership } from './instant-ownership.ts';
import { newStorage } from './node-world.ts';
import { SimulatedHypervisor } from './simulated-hypervisor.ts';

type Adopt = Extract<NodeMessage, { readonly type: 'adopt' }>;

/** A host that adopts VMs. Its cluster has two members, and the test scripts its node's replies. */
class Host {
  readonly log = new InstantOwnership({ hosts: ['a', 'b'], defer: setImmediate });
  readonly hypervisor = new SimulatedHypervisor({ defer: setImmediate });
  readonly adopted: Adopt[] = [];
  readonly view = new NodeView();
  opened = 0;
  recordOutcome: Outcome<void> = succeeded(undefined);
  readonly adoption: VmAdopter;

  constructor() {
    const node = {
      path: '/node',
      incarnation: 1,
      tell: (message: Adopt) => {
        this.adopted.push(message);
        const { recordOutcome } = this;
        message.done(recordOutcome.ok ? succeeded(message.guest.reference.name) : recordOutcome);
        return 'accepted';
      },
    } as unknown as ActorRef<NodeMessage>;
    const ownership = this.log.portOf('a');
    const { view } = this;
    const offRecords = new VmOffRecords({ host: 'a', storage: newStorage(), ownership }, new Map());
    const checks = () => ({ knowledge: new Scene().known, recheck: () => assert.fail() });
    this.adoption = new VmAdopter({
      host: 'a',
      ownership,
      unregisterGate: ownership,
      node,
      view,
      offRecords,
      checks,
    });
  }

  adopt(
    name: string,
    error: DwcpError | null = null,
    adoptsProcess = false,
  ): Promise<Outcome<string>> {
    const open = (done: Completion<Guest>): void => {
      this.opened += 1;
      const owner = this.log.get(name)?.owner;
      assert.equal(owner, 'a', 'the log says so before the process starts');
      done(error === null ? succeeded(this.hypervisor.launch(name, 4096)) : failed(error));
    };
    return new Promise((resolve) => this.adoption.adopt({ name, open, adoptsProcess }, resolve));
  }
}

function codeOf(outcome: Outcome<unknown>): string {
  return outcome.ok ? 'ok' : outcome.error.code;
}

/**
 * The log answers after some event-loop turns, so count turns. A sleep is unreliable on a busy
 * machine.
 */
async function turns(): Promise<void> {
  for (let turn = 0; turn < 10; turn += 1) await new Promise((resolve) => setImmediate(resolve));
}

describe('adopting a VM', () => {
  it("registers the VM in the cluster's log before starting it, and uses the epoch from the log", async () => {
    const host = new Host();
    host.log.apply({ type: 'register', vm: 'old', host: 'b' });
    host.log.apply({ type: 'unregister', vm: 'old', host: 'b', epoch: 1 });
    assert.deepEqual(await host.adopt('vm1'), succeeded('vm1'));
    assert.deepEqual(
      host.adopted.map(({ epoch }) => epoch),
      [2],
    );
  });

  it('does not start the VM without a quorum', async () => {
    const host = new Host();
    host.log.hasQuorum = false;
    assert.equal(codeOf(await host.adopt('vm1')), 'ERR_DWCP_NO_QUORUM');
    assert.equal(host.opened, 0);
  });

  it('does not start a VM that another host owns or that has migrated to this host', async () => {
    const host = new Host();
    host.log.apply({ type: 'register', vm: 'vm1', host: 'b' });
    assert.equal(codeOf(await host.adopt('vm1')), 'ERR_DWCP_NOT_OWNER');
    const parameters = { vm: 'vm1', epoch: 1, migrationId: 'm1' };
    host.log.apply({ type: 'prepare', ...parameters, from: 'b', to: 'a' });
    host.log.apply({ type: 'commit', ...parameters, host: 'a' });
    assert.equal(codeOf(await host.adopt('vm1')), 'ERR_DWCP_GUEST_STATE');
    assert.equal(host.opened, 0);
  });

  it('starts a VM that an operator claimed for this host, with the epoch of the claim', async () => {
    const host = new Host();
    host.log.apply({ type: 'register', vm: 'vm1', host: 'b' });
    host.log.apply({ type: 'claim', vm: 'vm1', epoch: 1, host: 'a', operator: 'olga' });
    assert.deepEqual(await host.adopt('vm1'), succeeded('vm1'));
    assert.deepEqual(
      host.adopted.map(({ epoch }) => epoch),
      [2],
    );
  });

  it('unregisters the name if the VM fails to start or its record cannot be stored', async () => {
    const host = new Host();
    const broken = new DwcpError('ERR_DWCP_GUEST_FAILED', 'no such machine');
    assert.equal(codeOf(await host.adopt('vm1', broken)), 'ERR_DWCP_GUEST_FAILED');
    await turns();
    assert.equal(host.log.get('vm1'), null);
    host.recordOutcome = failed(new DwcpError('ERR_DWCP_STORAGE', 'full'));
    assert.equal(codeOf(await host.adopt('vm1')), 'ERR_DWCP_STORAGE');
    await turns();
    assert.equal(host.log.get('vm1'), null);
    host.recordOutcome = succeeded(undefined);
    assert.equal(codeOf(await host.adopt('vm1')), 'ok');
  });

  it('kills a process that it started if the record cannot be stored, but not a process that was already running', async () => {
    const host = new Host();
    host.recordOutcome = failed(new DwcpError('ERR_DWCP_STORAGE', 'full'));
    assert.equal(codeOf(await host.adopt('started')), 'ERR_DWCP_STORAGE');
    assert.equal(codeOf(await host.adopt('adopted', null, true)), 'ERR_DWCP_STORAGE');
    const states = [...host.hypervisor.copies.values()].map(({ state }) => state);
    assert.deepEqual(states, ['killed', 'running']);
  });

  it('keeps the name registered if the started process can be neither recorded nor killed', async () => {
    const host = new Host();
    const error = new DwcpError('ERR_DWCP_STORAGE', 'full');
    host.recordOutcome = failed(error);
    const guest = host.hypervisor.launch('vm1', 4096);
    const open = (done: Completion<Guest>): void =>
      done(succeeded({ ...guest, kill: (killed) => killed(failed(error)) }));
    const outcome = await new Promise<Outcome<string>>((resolve) =>
      host.adoption.adopt({ name: 'vm1', open }, resolve),
    );
    assert.match(outcome.ok ? '' : outcome.error.message, /could not be killed/);
    await turns();
    assert.equal(host.log.get('vm1')?.owner, 'a');
    assert.equal(codeOf(await host.adopt('vm1')), 'ERR_DWCP_GUEST_STATE');
  });

  it('does not start a second copy of an unresponsive VM that may still be running on this host', async () => {
    const host = new Host();
    host.log.apply({ type: 'register', vm: 'vm1', host: 'a' });
    host.view.unresponsivePidByVm.set('vm1', 77);
    const outcome = await host.adopt('vm1');
    assert.equal(codeOf(outcome), 'ERR_DWCP_GUEST_STATE');
    assert.match(outcome.ok ? '' : outcome.error.message, /process 77/);
    assert.equal(host.opened, 0);
    assert.equal(codeOf(await host.adopt('vm2')), 'ok');
  });

  it('refuses the second of two concurrent attempts with one name, and keeps the first registered', async () => {
    const host = new Host();
    const [first, second] = await Promise.all([host.adopt('vm1'), host.adopt('vm1')]);
    assert.deepEqual([codeOf(first), codeOf(second)], ['ok', 'ERR_DWCP_GUEST_STATE']);
    assert.equal(host.log.get('vm1')?.owner, 'a');
  });
});

describe('the voters of a cluster', () => {
  const peers = [
    { id: 'c', host: 'c', port: 1 },
    { id: 'b', host: 'b', port: 1 },
  ];

  it('default to this host and all its peers', () => {
    assert.deepEqual(configuredInitialVoters({ id: 'a', peers }), ['a', 'b', 'c']);
    assert.deepEqual(configuredInitialVoters({ id: 'a', peers, group: { voters: [] } }), [
      'a',
      'b',
      'c',
    ]);
    assert.deepEqual(configuredInitialVoters({ id: 'a', peers: [] }), ['a']);
  });

  it('need not include this host', () => {
    assert.deepEqual(configuredInitialVoters({ id: 'a', peers, group: { voters: ['b', 'c'] } }), [
      'b',
      'c',
    ]);
  });

  it('are refused with a configuration error if a voter is unknown or listed twice', () => {
    for (const voters of [
      ['a', 'd'],
      ['a', 'b', 'b'],
    ]) {
      const refuse = (): unknown => configuredInitialVoters({ id: 'a', peers, group: { voters } });
      assert.throws(refuse, { code: 'ERR_DWCP_CONFIG' }, voters.join());
    }
  });
});

describe('a VM whose process exited during a migration that has not finished yet', () => {
  it('cannot be adopted again, and the error says that it is in a migration', async () => {
    const host = new Host();
    await host.adopt('vm');
    host.view.vmsExitedInMigration.add('vm');
    const again = await host.adopt('vm');
    assert.match(again.ok ? 'started' : again.error.message, /is in a migration/);
  });
});
