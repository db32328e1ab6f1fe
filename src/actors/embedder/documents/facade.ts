/** Assembles `node.documents`, `node.commit` and `node.elect` from the parts of a node. */
import type { DwcpNode } from '../../../api/node.ts';
import { assert } from '../../../util/assert.ts';
import type { PeerProtocol, ProtocolDependencies } from '../../protocols.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import { Elections } from '../elections/facade.ts';
import type { ActorRestartTracker } from '../restart-tracker.ts';
import { validateCommitOptions, validateTransaction } from './arguments.ts';
import { DocumentCalls } from './calls.ts';
import { DocumentChanges } from './changes.ts';
import { Collection } from './collection.ts';
import { DocumentProposer } from './proposer.ts';

export class EmbedderDocuments {
  readonly protocols: readonly PeerProtocol[] = [
    {
      routePrefix: 'documents',
      spawn: (host, dependencies) => {
        const proposer = new DocumentProposer(host, dependencies);
        const changes = new DocumentChanges(dependencies.applied, dependencies.view.events$);
        this.#spawned = { dependencies, proposer, changes };
        return proposer.actor;
      },
    },
  ];
  #spawned: {
    readonly dependencies: ProtocolDependencies;
    readonly proposer: DocumentProposer;
    readonly changes: DocumentChanges;
  } | null = null;
  #elections: Elections | null = null;

  start(
    embedder: EmbedderDependencies,
    restartTracker: ActorRestartTracker,
  ): Pick<DwcpNode, 'documents' | 'commit' | 'elect'> {
    assert(this.#spawned !== null, 'a running node has its protocols');
    const { dependencies, proposer, changes } = this.#spawned;
    const elections = new Elections(dependencies, embedder, restartTracker);
    this.#elections = elections;
    const calls = new DocumentCalls(embedder.calls, proposer);
    const shared = {
      calls,
      changes,
      applied: dependencies.applied,
      onException: embedder.onException,
    };
    return {
      documents: (name, options) => new Collection(shared, name, options),
      commit: async (writes, options) =>
        calls.commit(validateTransaction(writes), validateCommitOptions(options)),
      elect: (name, options, callback) => elections.elect(name, options, callback),
    };
  }

  warnings(): readonly string[] {
    return this.#elections?.warnings() ?? [];
  }

  async stop(): Promise<void> {
    await this.#elections?.stop();
  }
}
