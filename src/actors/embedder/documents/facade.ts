/** Assembles `node.documents` and `node.elect` from the parts of a node. */
import type { DwcpNode } from '../../../api/node.ts';
import { assert } from '../../../util/assert.ts';
import type { PeerProtocol, ProtocolDependencies } from '../../protocols.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import { Elections } from '../elections/facade.ts';
import type { ActorRestartTracker } from '../restart-tracker.ts';
import { observeDocumentChanges } from './changes.ts';
import { Collection, type CollectionDependencies } from './collection.ts';
import { DocumentProposer } from './proposer.ts';

export class EmbedderDocuments {
  readonly protocols: readonly PeerProtocol[] = [
    {
      routePrefix: 'documents',
      spawn: (host, dependencies) => {
        const { applied, view } = dependencies;
        const proposer = new DocumentProposer(host, dependencies);
        this.#collectionDependencies = {
          applied,
          proposer,
          changes$: observeDocumentChanges(applied, view.events$),
        };
        this.#dependencies = dependencies;
        return proposer.actor;
      },
    },
  ];
  #collectionDependencies: Omit<CollectionDependencies, keyof EmbedderDependencies> | null = null;
  #dependencies: ProtocolDependencies | null = null;
  #elections: Elections | null = null;

  start(
    embedder: EmbedderDependencies,
    restartTracker: ActorRestartTracker,
  ): Pick<DwcpNode, 'documents' | 'elect'> {
    assert(
      this.#collectionDependencies !== null && this.#dependencies !== null,
      'a running node has its protocols',
    );
    const { calls, onException } = embedder;
    const elections = new Elections(this.#dependencies, embedder, restartTracker);
    this.#elections = elections;
    const dependencies = { ...this.#collectionDependencies, calls, onException };
    return {
      documents: (name, options) => new Collection(dependencies, name, options),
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
