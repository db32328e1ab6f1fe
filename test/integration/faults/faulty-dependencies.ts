/** Wraps a node's real ports, so that every call is a step at which a fail point can trigger. */
import { dwcp } from '#wire';
import type { NodeDependencies } from '../../../src/actors/assembly/start.ts';
import type { Guest, Hypervisor, IncomingGuest } from '../../../src/ports/hypervisor.ts';
import type { BulkStream, BulkTransport, ControlChannel } from '../../../src/ports/transport.ts';
import type { Outcome } from '../../../src/util/errors.ts';
import { FailPoints } from './fail-point.ts';

type Anything = (...values: unknown[]) => unknown;

export interface FaultyDependencies {
  readonly wrap: (dependencies: NodeDependencies) => NodeDependencies;
  readonly wrapGuest: (guest: Guest) => Guest;
}

export function faultyDependencies(failPointFile: string): FaultyDependencies {
  const channels = new Set<ControlChannel>();
  const streams: BulkStream[] = [];
  const { reach } = new FailPoints(failPointFile, (action) => {
    if (action === 'cutLink') for (const channel of channels) channel.close();
    else streams.findLast((stream) => stream.info() !== null)?.close();
  });

  /**
   * The source starts its rounds without waiting for its record, and on a busy disk that write can
   * outlast the rounds.
   */
  let outgoingRecorded: Promise<void> = Promise.resolve();
  const recordingStep = (key: unknown): Step => {
    const name = `put ${kindOf(key)}`;
    if (kindOf(key) !== 'outgoing') return [name];
    let onRecorded = (): void => {};
    outgoingRecorded = new Promise((resolve) => {
      onRecorded = resolve;
    });
    return [name, onRecorded];
  };

  const wrapGuest = (guest: Guest): Guest =>
    watch(guest, reach, {
      unfreeze: () => ['guest.unfreeze'],
      kill: () => ['guest.kill'],
      openOutgoing: () => [
        'openOutgoing',
        (outgoing) =>
          watch(outgoing as object, reach, {
            round: () => ['round', undefined, outgoingRecorded],
            stopAndCopy: () => ['stopAndCopy'],
            freezeForSwitchover: () => ['freeze'],
            stopForPostcopy: () => ['stopForPostcopy'],
            sendRemainingPages: () => ['postcopy'],
            digests: () => ['outgoing.digests'],
            abort: () => ['abort'],
            destroySource: () => ['destroySource'],
          }),
      ],
    });

  const wrapIncoming = (incoming: unknown): IncomingGuest =>
    watch(incoming as IncomingGuest, reach, {
      loaded: () => ['load'],
      digests: () => ['incoming.digests'],
      resume: () => ['resume', (guest) => wrapGuest(guest as Guest)],
      discard: () => ['discard'],
      suspend: () => ['suspend', (guest) => wrapGuest(guest as Guest)],
    });

  const wrapHypervisor = (hypervisor: Hypervisor): Hypervisor =>
    watch(hypervisor, reach, {
      adopt: () => ['adopt', (guest) => guest && wrapGuest(guest as Guest)],
      prepareIncoming: () => ['prepareIncoming', wrapIncoming],
    });

  const wrapChannel = (channel: ControlChannel): ControlChannel => {
    channels.add(channel);
    return watch(channel, reach, { send: ([frame]) => [`send ${payloadOf(frame as Uint8Array)}`] });
  };

  const wrapBulk = (bulk: BulkTransport): BulkTransport => ({
    listen: (address, onStream) =>
      bulk.listen(address, (stream) => {
        streams.push(stream);
        onStream(stream);
      }),
    dial: (options) => {
      const stream = bulk.dial(options);
      streams.push(stream);
      return stream;
    },
    openLink: (options) => bulk.openLink(options),
    contentCache: () => bulk.contentCache(),
    close: () => bulk.close(),
  });

  const wrap = (dependencies: NodeDependencies): NodeDependencies => ({
    ...dependencies,
    bulk: wrapBulk(dependencies.bulk),
    hypervisors: new Map(
      [...dependencies.hypervisors].map(([kind, hypervisor]) => [kind, wrapHypervisor(hypervisor)]),
    ),
    openStorage: async (dataDir) =>
      watch(await dependencies.openStorage(dataDir), reach, {
        put: ([key]) => recordingStep(key),
        remove: ([key]) => [`remove ${kindOf(key)}`],
      }),
    makeControlTransport: (identity) => {
      const control = dependencies.makeControlTransport(identity);
      return {
        listen: (address, onChannel, done) =>
          control.listen(address, (channel) => onChannel(wrapChannel(channel)), done),
        dial: (address, peer, done) =>
          control.dial(address, peer, (outcome) =>
            done(outcome.ok ? { ok: true, value: wrapChannel(outcome.value) } : outcome),
          ),
      };
    },
  });
  return { wrap, wrapGuest };
}

/** The members whose own methods are steps too. */
const CAPABILITIES = new Set<string | symbol>(['pages', 'postcopy']);

/**
 * A step's name, an optional wrapper for its completion's value, and what its completion must wait
 * for.
 */
type Step = readonly [
  name: string,
  wrap?: ((value: unknown) => unknown) | undefined,
  until?: Promise<void>,
];

/**
 * Reports `before NAME` inside the call. Reports `after NAME` when the call completes successfully,
 * or when it returns if it takes no completion.
 */
function watch<T extends object>(
  target: T,
  reach: (step: string) => void,
  steps: Readonly<Record<string, (args: readonly unknown[]) => Step>>,
): T {
  return new Proxy(target, {
    get: (object, key) => {
      const value: unknown = Reflect.get(object, key, object);
      if (value && CAPABILITIES.has(key)) return watch(value, reach, steps);
      if (typeof value !== 'function') return value;
      const method = (value as Anything).bind(object);
      const step = steps[String(key)];
      if (step === undefined) return method;
      return (...args: unknown[]) => {
        const [name, wrap = (result: unknown) => result, until] = step(args);
        reach(`before ${name}`);
        const done = args.at(-1);
        if (typeof done !== 'function') {
          const result = method(...args);
          reach(`after ${name}`);
          return result;
        }
        const complete = (outcome: Outcome<unknown>): void => {
          if (outcome.ok) reach(`after ${name}`);
          (done as Anything)(outcome.ok ? { ok: true, value: wrap(outcome.value) } : outcome);
        };
        return method(...args.slice(0, -1), (outcome: Outcome<unknown>) => {
          if (until === undefined) complete(outcome);
          else void until.then(() => complete(outcome));
        });
      };
    },
  });
}

function kindOf(key: unknown): string {
  return String(key).split('/')[0] ?? '';
}

function payloadOf(frame: Uint8Array): string {
  return dwcp.Envelope.decode(frame).payload ?? 'nothing';
}
