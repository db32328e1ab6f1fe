// The pages of the API reference. A page has its `roots`, each followed by the types that it uses.
// An export that no root reaches goes on the first page of its entry point.

const EMBEDDING = '[embedding](../programming/embedding.md)';
const SIMULATION = '[simulation](../programming/simulation.md)';

const TOPICS = [
  {
    page: 'api-node',
    entry: 'dwcp',
    title: 'The node',
    about: 'Starting an agent or a node, its options, its events and its errors.',
    guide: EMBEDDING,
    roots: [
      ...['startAgent', 'StartAgentOptions', 'Agent', 'startNode', 'DwcpNode', 'StartNodeOptions'],
      ...['NodeEvent', 'CallOptions', 'DwcpError'],
    ],
  },
  {
    page: 'api-runtime',
    entry: 'dwcp',
    title: 'Actors, documents and streams',
    about: "Your own actors, your own values in the cluster's log, and bulk data between hosts.",
    guide: '[embedding](../programming/embedding.md#your-own-actors-documents-and-streams)',
    roots: [
      ...['defineActor', 'ActorDefinition', 'ActorHandle'],
      ...['Documents', 'DocumentsOptions', 'ElectOptions', 'Term', 'Streams', 'SharedState'],
    ],
  },
  {
    page: 'api-vms',
    entry: 'dwcp',
    title: 'VMs',
    about: 'Starting, adopting and defining VMs, and who owns them.',
    guide: '[running VMs](../how-to/vms.md)',
    roots: [
      ...['memoryGuest', 'qemuGuest', 'libvirtGuest', 'GuestHandle', 'DomainHandle', 'GuestStatus'],
      ...['Vms', 'Domains', 'VmOwner', 'ClaimTerms', 'ClaimReceipt'],
    ],
  },
  {
    page: 'api-migration',
    entry: 'dwcp',
    title: 'Migrations',
    about: 'The options, progress and result of a migration.',
    guide: '[migrating](../how-to/migrate.md)',
    roots: ['MigrateOptions', 'MigrationSession', 'MigrationStatus', 'MoveCheck'],
  },
  {
    page: 'api-placement',
    entry: 'dwcp',
    title: 'Placement',
    about: 'Placement rules, and plans that evacuate or rebalance hosts.',
    guide: '[evacuation and failover](../how-to/placement.md)',
    roots: ['Placement', 'Maintenance', 'HostLimits', 'Fencing'],
  },
  {
    page: 'api-cluster',
    entry: 'dwcp',
    title: 'The cluster',
    about: 'Members, links, feature flags, backup and recovery.',
    guide: '[adding and removing hosts](../how-to/cluster.md)',
    roots: ['GroupView', 'GroupMember', 'GroupChange', 'PeerStatus', 'Flags', 'ClusterRecovery'],
  },
  {
    page: 'api-sim',
    entry: 'dwcp/sim',
    title: 'Simulations',
    about: 'Running, replaying and shrinking simulations.',
    guide: SIMULATION,
    roots: [
      'simulateCluster',
      'shrinkCluster',
      'simulate',
      'Scenario',
      'shrink',
      'recordReplay',
      'runReplay',
    ],
  },
  {
    page: 'api-sim-faults',
    entry: 'dwcp/sim',
    title: 'Faults and checkers',
    about: 'Fault plans, and the checkers that judge a run.',
    guide: SIMULATION,
    roots: [
      ...['arbitraries', 'drawPlan', 'calmPlan', 'FaultPlan', 'faultCount', 'faultKinds'],
      ...['checkers', 'Checker', 'models', 'checkLinearizability', 'checkOwnership'],
    ],
  },
  {
    page: 'api-sim-hosts',
    entry: 'dwcp/sim',
    title: 'Simulated hosts',
    about: 'The actors, clock, disk and network that a scenario gets.',
    guide: SIMULATION,
    roots: ['SimHost', 'World'],
  },
  {
    page: 'api-raft',
    entry: 'dwcp/raft',
    title: 'The Raft core',
    about: 'Raft as a state machine without I/O.',
    guide: '[the Raft core](../programming/embedding.md#the-raft-core)',
    roots: ['createRaft', 'founder', 'joiner', 'Raft', 'Input', 'Effect', 'Message'],
  },
  {
    page: 'api-crdt',
    entry: 'dwcp/crdt',
    title: 'Replicated data types',
    about: 'Counters, sets, registers, lists and maps that stay writable without a quorum.',
    guide: '[shared state](../programming/shared-state.md#replicated-data-types)',
    roots: ['createReplica'],
  },
];

/** Returns the topics, each with its `exports` in reading order. */
export function sortIntoTopics(surface) {
  const topics = TOPICS.map((topic) => ({ ...topic, exports: [] }));
  for (const [entry, exports] of surface) {
    const own = topics.filter((topic) => topic.entry === entry);
    const roots = new Set(own.flatMap((topic) => topic.roots));
    const left = new Map(exports.map((each) => [each.name, each]));
    const take = (topic, name) => {
      const taken = left.get(name);
      if (!left.delete(name)) return;
      topic.exports.push(taken);
      for (const used of taken.uses) if (!roots.has(used.name)) take(topic, used.name);
    };
    // The first page reaches nearly everything, so the others choose before it.
    for (const topic of [...own.slice(1), own[0]]) {
      for (const root of topic.roots) {
        if (!left.has(root)) throw new Error(`${topic.page}: ${entry} does not export ${root}`);
        take(topic, root);
      }
    }
    for (const name of [...left.keys()].sort()) take(own[0], name);
  }
  return topics;
}
