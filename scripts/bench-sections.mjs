// The sections of the page of results, in order. `main` selects the cases that are shown unfolded.
// `curve` selects those that are plotted: the pattern's group is the value on the x axis.

export const SECTIONS = {
  transport: {
    about:
      "One link on loopback, which checks and stores every byte. landing.cc does the same without a protocol, and iperf3 only receives. A *cold* region is larger than the processor's caches.",
    main: /^tcp (cold|hot) /,
    curve: { axis: 'streams', pattern: /^tcp grid streams=(\d+) chunk=1\.0 MiB region=/ },
  },
  'mode-switch': {
    about:
      "A link changes between its datacenter and internet modes while pages flow. `wan` has 100 Mbit/s and a round trip of 40 ms. The *stall* is the receiver's longest wait for data.",
    main: /streams=8|detection/,
  },
  encoding: {
    about:
      'How well pages are compressed, and how fast. dwcp picks its codec by the rate of the link: its column is for 100 Mbit/s, where a smaller page is worth more than a faster codec. Every fourth MiB of a guest is sampled.',
    main: /^Linux guest.*: (bytes on the wire|encoding)/,
  },
  raft: {
    about:
      "The replicated log. *Embedded* calls are made in a member's own process, as an agent makes them. Only the rows with a *gRPC client* do the same work as etcd's, and there dwcp is often slower. The election timeout here is 150 ms. An agent's is 1 s, which a leader's power cut has to wait for.",
    main: /^members=3: |members=3 value=(1\.0 KiB in-flight=(1|64)|64\.0 KiB in-flight=64): commits$/,
    curve: {
      axis: 'commits in flight',
      pattern: /^embedded members=3 value=1\.0 KiB in-flight=(\d+): commits$/,
    },
  },
  pbft: {
    about:
      "What it costs to distrust hosts, beside dwcp's Raft. A *silent* member is a faulty one that sends nothing. The rows of signatures check quorum certificates.",
    main: /of 4 members|^4 members(: |, \d silent, (1|100) in flight, 1 KiB$)/,
  },
  documents: {
    about:
      "An embedder's reads, writes and watches of replicated documents, beside etcd with its Node client.",
    main: /200 bytes/,
  },
  'state-sync': {
    about: 'Bulk shared state, until every host has verified it and has it on disk.',
    main: /^100 MB \w+ to each of \d hosts$/,
  },
  embedding: {
    about:
      "An ask to another host's actor, and a stream to that host, beside gRPC with mutual TLS.",
    main: /^ask|^one stream/,
  },
  fleet: {
    about:
      'What a large cluster costs each host, in the simulator and without envelopes, TLS and pings. The rows of agents and moves are of 50 real agents on these cores.',
    main: /bytes of|a crash until|^idle agent:|moves/,
    curve: { axis: 'hosts', pattern: /^(\d+) simulated hosts: a crash until all say dead$/ },
  },
  forecast: {
    about:
      "How far a forecast of a link's next half minute is off, beside three plain methods. The traces are from confiwent/Real-world-bandwidth-traces (MIT licence). dwcp's weights were tuned on them, so expect less of a lead elsewhere.",
    main: /error of the mean/,
  },
  placement: {
    about:
      "Costs on Google's instances for the ROADEF/EURO challenge 2012, and the time to plan for a large cluster.",
    main: /./,
  },
  sim: {
    about: 'How much faster than real time the simulator runs.',
    main: /^simulateCluster/,
  },
  rdma: {
    about: 'One link over queue pairs, beside ib_write_bw, which verifies nothing.',
    main: /./,
  },
};
