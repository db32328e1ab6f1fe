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
const [SUSPENDED_EVENT, STOPPED_EVENT] = [3, 5];
const REFUSED = { code: 'ERR_DWCP_GUEST_STATE' };

export function libvirtBehaviour(fixture: () => Fixture): void {
  let count = 0;
  /** Runs `body` on a new domain whose migration has passed `phase`. */
  const after = (
    phase: 'Prepare' | 'Perform',
    name: string,
    body: (migration: Migration, fixture: Fixture) => Promise<void>,
  ): void =>
    void it(`after ${phase}, ${name}`, async () => {
      count += 1;
      const migration = await Migration.of(fixture(), `vm${count}`);
      try {
        await migration.prepare();
        if (phase === 'Perform') await migration.ask(migration.perform);
        await body(migration, migration.fixture);
      } finally {
        migration.end();
        for (const host of [migration.fixture.source, migration.fixture.destination])
          await host.killKeepers();
      }
    });

  after(
    'Prepare',
    'the pause and the death of the source each cause an event',
    async (migration, { source, until }) => {
      const { domain, near } = migration;
      const events: number[] = [];
      await migration.ask<void>((done) =>
        near.watchLifecycle(domain, ({ event }) => events.push(event), done),
      );
      await migration.ask(migration.perform);
      await until(() => events.includes(SUSPENDED_EVENT), 'no event reports the pause');
      source.signalQemu(domain.name, 'SIGKILL');
      await until(() => events.includes(STOPPED_EVENT), 'no event reports the death');
    },
  );

  after(
    'Perform',
    'source and destination stay paused, and Finish and Confirm work on new connections',
    async (migration, { source, destination }) => {
      const { domain } = migration;
      for (const libvirt of [migration.near, migration.far]) {
        await migration.ask<ProcessId>((done) => libvirt.startJobKeeper(domain.name, done));
        libvirt.close();
      }
      await migration.fixture.settle();
      assert.deepEqual(
        [await migration.state(source), await migration.state(destination)],
        [WAITING, WAITING],
      );
      assert.deepEqual(
        [await migration.hasJob(), await migration.hasJob(destination)],
        [true, true],
      );
      await migration.askAgain(destination, (libvirt, done) =>
        libvirt.finishMigration(domain.name, FLAGS, false, done),
      );
      await migration.askAgain(source, (libvirt, done) =>
        libvirt.confirmMigration(domain, FLAGS, false, done),
      );
      assert.equal(await migration.state(destination), 'running');
      assert.equal(
        await migration.askAgain<DomainId | null>(source, (libvirt, done) =>
          libvirt.lookup(domain.name, done),
        ),
        null,
      );
      assert.equal(
        await migration.askAgain<boolean>(destination, (libvirt, done) =>
          libvirt.isPersistent(domain, done),
        ),
        false,
      );
    },
  );

  after(
    'Prepare',
    'closing the connections ends the migration job and the destination QEMU',
    async (migration, { source, destination }) => {
      migration.near.close();
      migration.far.close();
      await migration.reaches(destination, 'off');
      assert.deepEqual(
        [await migration.state(source), await migration.hasJob()],
        ['running', false],
      );
    },
  );

  after(
    'Prepare',
    'a cancelled Finish kills the destination QEMU, and fails',
    async (migration, { destination }) => {
      const { name } = migration.domain;
      await assert.rejects(
        migration.ask((done) => migration.far.finishMigration(name, FLAGS, true, done)),
        REFUSED,
      );
      assert.equal(destination.hasQemu(name), false);
    },
  );

  after(
    'Prepare',
    'cutting the stream at switchover resumes the source, and leaves the destination paused',
    async (migration, { source, destination }) => {
      migration.stream.dropAnswers();
      const performed = begin(migration.perform);
      await migration.reaches(source, WAITING);
      await migration.fixture.settle();
      migration.stream.cut();
      await migration.fixture.until(() => performed() !== null, 'Perform ends');
      assert.equal(performed()?.ok, false);
      await migration.reaches(source, 'running');
      assert.deepEqual(
        [await migration.hasJob(), await migration.state(destination)],
        [false, WAITING],
      );
    },
  );

  after(
    'Prepare',
    'restarting the source libvirtd at switchover resumes the source',
    async (migration, { source }) => {
      migration.stream.dropAnswers();
      begin(migration.perform);
      await migration.reaches(source, WAITING);
      await source.restartDaemon();
      await migration.reaches(source, 'running');
    },
  );

  after(
    'Perform',
    'the migration job blocks a resume until its connection closes',
    async (migration, { source, settle }) => {
      const operator = await source.connect();
      const resumed = begin((done) => operator.resume(migration.domain, done));
      await settle();
      assert.deepEqual([resumed(), await migration.state(source)], [null, WAITING]);
      migration.near.close();
      await migration.reaches(source, 'running');
      operator.close();
    },
  );

  after(
    'Perform',
    'restarting the source libvirtd drops the job and leaves the source paused',
    async (migration, { source }) => {
      await source.restartDaemon();
      assert.deepEqual([await migration.hasJob(), await migration.state(source)], [false, WAITING]);
      await assert.rejects(
        migration.askAgain(source, (libvirt, done) =>
          libvirt.confirmMigration(migration.domain, FLAGS, false, done),
        ),
        REFUSED,
      );
      await migration.askAgain(source, (libvirt, done) => libvirt.resume(migration.domain, done));
      assert.equal(await migration.state(source), 'running');
    },
  );

  after(
    'Perform',
    'restarting the destination libvirtd kills the destination QEMU',
    async (migration, { destination }) => {
      await destination.restartDaemon();
      await migration.reaches(destination, 'off');
    },
  );

  after(
    'Perform',
    'restarting the destination libvirtd after Finish leaves the domain running',
    async (migration, { destination, settle }) => {
      await migration.ask(migration.finish);
      await destination.restartDaemon();
      await settle();
      assert.equal(await migration.state(destination), 'running');
    },
  );

  after(
    'Perform',
    'closing the connection while QEMU is frozen hangs libvirtd until QEMU is thawed',
    async (migration, { source, settle, until }) => {
      const other = await source.connect();
      source.signalQemu(migration.domain.name, 'SIGSTOP');
      assert.equal(await migration.state(source), WAITING);
      migration.near.close();
      await settle();
      const version = begin<number>((done) => other.version(done));
      await settle();
      assert.equal(version(), null);
      source.signalQemu(migration.domain.name, 'SIGCONT');
      await until(() => version() !== null, 'libvirtd answers again');
      assert.deepEqual([await migration.hasJob(), await migration.state(source)], [false, WAITING]);
      other.close();
    },
  );
}
