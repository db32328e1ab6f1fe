// The edge of the public API. These members are declared because dwcp itself uses them. The
// reference leaves them out, and their types need not be exported.

export const INTERNAL = [
  {
    names: [
      'GuestHandle.check',
      'GuestHandle.open',
      'GuestHandle.memoryBytes',
      'GuestHandle.describeQemu',
      'GuestHandle.adoptsProcess',
      'GuestHandle.declareAgain',
    ],
    reason: 'They lead to the hypervisor drivers, and a program cannot add a driver.',
  },
  {
    names: ['World.decisions', 'World.probes', 'World.hash'],
    reason: 'Use `random`, `sometimes` and `buggify`. A `SimulationResult` has their outcome.',
  },
  {
    names: [
      ...['SimHost.actorHost', 'SimEvent.owner'],
      ...['HostClock.ended', 'HostClock.onResume', 'HostClock.resumed'],
    ],
    reason: "They connect the simulator's scheduler to its hosts. Use `spawn` and `setTimer`.",
  },
  {
    names: ['ModelledHost', 'EventOwner'],
    reason: 'They are what a clock, the network and an event see of a host. Pass a `SimHost`.',
  },
  {
    names: ['Delta.entries', 'Delta.seen'],
    reason: 'A delta is opaque JSON: store it or send it, and pass it to `merge`.',
  },
  {
    names: ['Field'],
    reason: 'The base class of the replicated data types has no public members.',
  },
];

const NAMES = new Set(INTERNAL.flatMap(({ names }) => names));

export function isInternal(name) {
  return NAMES.has(name);
}
