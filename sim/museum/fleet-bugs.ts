/** Other systems' bugs in membership and replicated data types, each adapted to dwcp's design. */
import type { Bug } from './bug.ts';

export const fleetBugs: readonly Bug[] = [
  {
    id: 'suspicion-without-patience',
    story:
      'A host that asked in vain declares the death at once, so a short stall costs a living host its place.',
    source: 'https://github.com/hashicorp/consul/issues/916',
    scenario: 'fleet',
    checkers: ['false-deaths'],
  },
  {
    id: 'accuser-never-doubts-itself',
    story:
      'A host that was paused or hears nobody trusts its own time-outs, and buries hosts that are well.',
    source: 'https://github.com/hashicorp/consul/issues/5567',
    scenario: 'fleet',
    checkers: ['false-deaths'],
  },
  {
    id: 'dead-name-never-returns',
    story:
      'The name of a dead host stays dead, so neither the host nor its replacement is taken back.',
    source: 'https://github.com/hashicorp/consul/issues/733',
    scenario: 'fleet',
    checkers: ['progress'],
  },
  {
    id: 'removed-host-stays-listed',
    story:
      'A host that has left stays in the tables of those that knew it, and the tables never agree again.',
    source: 'https://github.com/hashicorp/serf/issues/115',
    scenario: 'fleet',
    checkers: ['progress', 'false-deaths'],
  },
  {
    id: 'old-word-revives-the-dead',
    story:
      'A peer that missed a death calls the host alive under its old incarnation, and is believed.',
    source: 'https://github.com/hashicorp/serf',
    scenario: 'fleet',
    checkers: ['known-deaths', 'progress', 'traffic'],
  },
  {
    id: 'anybody-speaks-for-a-host',
    story: 'An incarnation is believed without its proof, so any member can bury another.',
    source: 'https://github.com/hashicorp/memberlist',
    scenario: 'fleet',
    checkers: ['forgeries'],
  },
  {
    id: 'incarnation-starts-low',
    story:
      'A host with a new disk counts its incarnations from the start and never outbids its earlier life.',
    source: 'https://github.com/hashicorp/memberlist',
    scenario: 'fleet',
    checkers: ['progress', 'false-deaths'],
  },
  {
    id: 'merge-drops-own-write',
    story:
      "Merging what a peer sent drops this replica's newest write, which the peer has not seen yet.",
    source: 'https://github.com/apple/swift-distributed-actors/pull/210',
    scenario: 'fleet',
    checkers: ['readings', 'progress'],
  },
  {
    id: 'early-delete-forgotten',
    story:
      'A delete that finds nothing to remove is forgotten, so replicas with the same operations read differently.',
    source: 'https://github.com/ipfs/go-ds-crdt/issues/238',
    scenario: 'fleet',
    checkers: ['readings', 'progress'],
  },
  {
    id: 'list-places-not-ordered',
    story:
      'Concurrent items of a list get equal places, so an insert between them lands elsewhere.',
    source: 'https://github.com/peer-base/js-delta-crdts',
    scenario: 'fleet',
    checkers: ['readings', 'progress'],
  },
  {
    id: 'delta-without-predecessor',
    story:
      'A delta counts as if all earlier deltas of its writer had come, so those are dropped when they do.',
    source: 'https://github.com/peer-base/js-delta-crdts',
    scenario: 'fleet',
    checkers: ['readings', 'progress'],
  },
  {
    id: 'state-forgets-removals',
    story:
      'A state tells only what stands, so a peer that missed a removal keeps the key or brings it back.',
    source: 'https://github.com/peer-base/js-delta-crdts',
    scenario: 'fleet',
    checkers: ['readings', 'progress'],
  },
  {
    id: 'equal-dots-differ',
    story: 'Ids are compared as objects, so an id that has travelled is not the id that it was.',
    source: 'https://github.com/peer-base/js-delta-crdts',
    scenario: 'fleet',
    checkers: ['readings', 'progress'],
  },
  {
    id: 'register-with-vector-clock',
    story:
      "The write of a register carries its replica's whole clock instead of the dots that it replaces, and so undoes writes under other keys.",
    source: 'https://github.com/rust-crdt/rust-crdt/issues/10',
    scenario: 'fleet',
    checkers: ['readings', 'progress'],
  },
];
