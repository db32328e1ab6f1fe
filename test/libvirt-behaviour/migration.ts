/** One domain's migration, phase by phase. */
import assert from 'node:assert/strict';
import {
  type BeginMigrationResult,
  type DomainId,
  type DomainState,
  type LibvirtConnection,
  MIGRATE_FLAGS,
} from '../../src/ports/libvirt/daemon.ts';
import type { Completion, Outcome } from '../../src/util/errors.ts';
import type { Fixture, Host, Stream } from './fixture.ts';

export const FLAGS: number =
  MIGRATE_FLAGS.live | MIGRATE_FLAGS.undefineSource | MIGRATE_FLAGS.changeProtection;

type Call<T> = (done: Completion<T>) => void;

export class Migration {
  readonly fixture: Fixture;
  readonly domain: DomainId;
  readonly near: LibvirtConnection;
  readonly far: LibvirtConnection;
  readonly stream: Stream;
  #cookie: Uint8Array = new Uint8Array(0);

  /** Starts a new domain on the source. */
  static async of(fixture: Fixture, name: string): Promise<Migration> {
    const [near, far] = [await fixture.source.connect(), await fixture.destination.connect()];
    const xml = await fixture.xml(name);
    const domain = await answer<DomainId>(fixture, (done) => near.define(xml, done));
    await answer<void>(fixture, (done) => near.start(domain, done));
    return new Migration(fixture, domain, [near, far], await fixture.openStream());
  }

  constructor(
    fixture: Fixture,
    domain: DomainId,
    [near, far]: readonly [LibvirtConnection, LibvirtConnection],
    stream: Stream,
  ) {
    this.fixture = fixture;
    this.domain = domain;
    this.near = near;
    this.far = far;
    this.stream = stream;
  }

  async prepare(): Promise<void> {
    const { xml, cookie } = await this.ask<BeginMigrationResult>((done) =>
      this.near.beginMigration(this.domain, FLAGS, done),
    );
    const parameters = { destination_xml: xml, migrate_uri: this.#uri };
    this.#cookie = await this.ask((done) =>
      this.far.prepareMigration({ parameters, cookie, flags: FLAGS }, done),
    );
  }

  readonly perform: Call<void> = (done) => {
    const phase = { parameters: { migrate_uri: this.#uri }, cookie: this.#cookie, flags: FLAGS };
    this.near.performMigration(this.domain, phase, done);
  };

  readonly finish: Call<void> = (done) =>
    this.far.finishMigration(this.domain.name, FLAGS, false, done);

  ask<T = void>(call: Call<T>): Promise<T> {
    return answer(this.fixture, call);
  }

  /** Asks on a new connection, as a restarted agent does. */
  async askAgain<T = void>(
    host: Host,
    call: (libvirt: LibvirtConnection, done: Completion<T>) => void,
  ): Promise<T> {
    const libvirt = await host.connect();
    return await this.ask<T>((done) => call(libvirt, done)).finally(() => libvirt.close());
  }

  /** Waits until libvirt shows the domain so: `running`, `off`, or `paused by migration`. */
  async reaches(host: Host, wanted: string): Promise<void> {
    for (let polls = 0; polls < 40 && (await this.state(host)) !== wanted; polls += 1)
      await this.fixture.settle();
    assert.equal(await this.state(host), wanted);
  }

  async state(host: Host): Promise<string> {
    const { state, pausedBy } = await this.askAgain<DomainState>(host, (libvirt, done) =>
      libvirt.state(this.domain, done),
    );
    return state === 'paused' ? `paused by ${pausedBy}` : state;
  }

  hasJob(host: Host = this.fixture.source): Promise<boolean> {
    return this.askAgain(host, (libvirt, done) => libvirt.hasJob(this.domain, done));
  }

  end(): void {
    const { source, destination } = this.fixture;
    for (const host of [source, destination]) host.signalQemu(this.domain.name, 'SIGKILL');
    this.stream.cut();
    this.near.close();
    this.far.close();
  }

  get #uri(): string {
    return `unix://${this.stream.path}`;
  }
}

/** Begins a call, and returns a function that tells its outcome so far. */
export function begin<T = void>(call: Call<T>): () => Outcome<T> | null {
  let outcome: Outcome<T> | null = null;
  call((answered) => {
    outcome = answered;
  });
  return () => outcome;
}

async function answer<T>(fixture: Fixture, call: Call<T>): Promise<T> {
  const outcome = begin(call);
  await fixture.until(() => outcome() !== null, 'libvirtd answers');
  const answered = outcome() ?? assert.fail();
  if (!answered.ok) throw answered.error;
  return answered.value;
}
