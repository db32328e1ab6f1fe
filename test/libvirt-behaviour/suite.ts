/**
 * The behaviour of libvirtd that the driver relies on, with the same assertions for the simulator's
 * model and for a real libvirtd. Where the two disagree, the model is wrong.
 */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { DomainId, ProcessId } from '../../src/ports/libvirt/daemon.ts';
import type { Fixture } from './fixture.ts';
import { begin, FLAGS, Migration } from './migration.ts';

const WAITING = 'paused by migration';
const REFUSED = { code: 'ERR_DWCP_GUEST_STATE' };

export function libvirtBehaviour(fixture: () => Fixture): void {
  let count = 0;
  /** Runs `body` on a new domain whose migration has passed `phase`. */
  const after = (
    phase: 'Prepare' | 'Perform',
    name: string,
    body: (move: Migration, fixture: Fixture) => Promise<void>,
  ): void =>
    void it(`after ${phase}, ${name}`, async () => {
      count += 1;
      const move = await Migration.of(fixture(), `vm${count}`);
      try {
        await move.prepare();
        if (phase === 'Perform') await move.ask(move.perform);
        await body(move, move.fixture);
      } finally {
        move.end();
        for (const host of [move.fixture.source, move.fixture.destination])
          await host.killKeepers();
      }
    });

  after(
    'Perform',
    'source and destination stay paused, and Finish and Confirm work on new connections',
    async (move, { source, destination }) => {
      const { domain } = move;
      for (const libvirt of [move.near, move.far]) {
        await move.ask<ProcessId>((done) => libvirt.keep(domain.name, done));
        libvirt.close();
      }
      await move.fixture.settle();
      assert.deepEqual(
        [await move.state(source), await move.state(destination)],
        [WAITING, WAITING],
      );
      assert.deepEqual([await move.hasJob(), await move.hasJob(destination)], [true, true]);
      await move.askAgain(destination, (libvirt, done) =>
        libvirt.finish(domain.name, FLAGS, false, done),
      );
      await move.askAgain(source, (libvirt, done) => libvirt.confirm(domain, FLAGS, false, done));
      assert.equal(await move.state(destination), 'running');
      assert.equal(
        await move.askAgain<DomainId | null>(source, (libvirt, done) =>
          libvirt.lookup(domain.name, done),
        ),
        null,
      );
      assert.equal(
        await move.askAgain<boolean>(destination, (libvirt, done) =>
          libvirt.isPersistent(domain, done),
        ),
        false,
      );
    },
  );

  after(
    'Prepare',
    'closing the connections ends the migration job and the destination QEMU',
    async (move, { source, destination }) => {
      move.near.close();
      move.far.close();
      await move.reaches(destination, 'off');
      assert.deepEqual([await move.state(source), await move.hasJob()], ['running', false]);
    },
  );

  after(
    'Prepare',
    'a cancelled Finish kills the destination QEMU, and fails',
    async (move, { destination }) => {
      const { name } = move.domain;
      await assert.rejects(
        move.ask((done) => move.far.finish(name, FLAGS, true, done)),
        REFUSED,
      );
      assert.equal(destination.hasQemu(name), false);
    },
  );

  after(
    'Prepare',
    'cutting the stream at switchover resumes the source, and leaves the destination paused',
    async (move, { source, destination }) => {
      move.stream.dropAnswers();
      const performed = begin(move.perform);
      await move.reaches(source, WAITING);
      await move.fixture.settle();
      move.stream.cut();
      await move.fixture.until(() => performed() !== null, 'Perform ends');
      assert.equal(performed()?.ok, false);
      await move.reaches(source, 'running');
      assert.deepEqual([await move.hasJob(), await move.state(destination)], [false, WAITING]);
    },
  );

  after(
    'Prepare',
    'restarting the source libvirtd at switchover resumes the source',
    async (move, { source }) => {
      move.stream.dropAnswers();
      begin(move.perform);
      await move.reaches(source, WAITING);
      await source.restartDaemon();
      await move.reaches(source, 'running');
    },
  );

  after(
    'Perform',
    'the migration job blocks a resume until its connection closes',
    async (move, { source, settle }) => {
      const operator = await source.connect();
      const resumed = begin((done) => operator.resume(move.domain, done));
      await settle();
      assert.deepEqual([resumed(), await move.state(source)], [null, WAITING]);
      move.near.close();
      await move.reaches(source, 'running');
      operator.close();
    },
  );

  after(
    'Perform',
    'restarting the source libvirtd drops the job and leaves the source paused',
    async (move, { source }) => {
      await source.restartDaemon();
      assert.deepEqual([await move.hasJob(), await move.state(source)], [false, WAITING]);
      await assert.rejects(
        move.askAgain(source, (libvirt, done) => libvirt.confirm(move.domain, FLAGS, false, done)),
        REFUSED,
      );
      await move.askAgain(source, (libvirt, done) => libvirt.resume(move.domain, done));
      assert.equal(await move.state(source), 'running');
    },
  );

  after(
    'Perform',
    'restarting the destination libvirtd kills the destination QEMU',
    async (move, { destination }) => {
      await destination.restartDaemon();
      await move.reaches(destination, 'off');
    },
  );

  after(
    'Perform',
    'restarting the destination libvirtd after Finish leaves the domain running',
    async (move, { destination, settle }) => {
      await move.ask(move.finish);
      await destination.restartDaemon();
      await settle();
      assert.equal(await move.state(destination), 'running');
    },
  );

  after(
    'Perform',
    'closing the connection while QEMU is frozen hangs libvirtd until QEMU is thawed',
    async (move, { source, settle, until }) => {
      const other = await source.connect();
      source.signalQemu(move.domain.name, 'SIGSTOP');
      assert.equal(await move.state(source), WAITING);
      move.near.close();
      await settle();
      const version = begin<number>((done) => other.version(done));
      await settle();
      assert.equal(version(), null);
      source.signalQemu(move.domain.name, 'SIGCONT');
      await until(() => version() !== null, 'libvirtd answers again');
      assert.deepEqual([await move.hasJob(), await move.state(source)], [false, WAITING]);
      other.close();
    },
  );
}
