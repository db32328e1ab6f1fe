/** Assembles `node.documents` and `node.elect` from the parts of a node. */
import type { DwcpNode } from '../../../api.ts';
import { assert } from '../../../util/assert.ts';
import type { Protocol, ProtocolDependencies } from '../../protocols.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import { Elections } from '../elections/facade.ts';
import type { Succession } from '../succession.ts';
import { changesOf } from './changes.ts';
import { Collection, type CollectionDependencies } from './collection.ts';
import { DocumentProposer } from './proposer.ts';

export class EmbedderDocuments {
  readonly protocols: readonly Protocol[] = [
    {
      prefix: 'documents',
      spawn: (host, dependencies) => {
        const { applied, view } = dependencies;
        const proposer = new DocumentProposer(host, dependencies);
        this.#spawned = { applied, proposer, changes$: changesOf(applied, view.events$) };
        this.#dependencies = dependencies;
        return proposer.actor;
      },
    },
  ];
  #spawned: Omit<CollectionDependencies, keyof EmbedderDependencies> | null = null;
  #dependencies: ProtocolDependencies | null = null;
  #elections: Elections | null = null;

  start(
    embedder: EmbedderDependencies,
    succession: Succession,
  ): Pick<DwcpNode, 'documents' | 'elect'> {
    assert(
      this.#spawned !== null && this.#dependencies !== null,
      'a running node has its protocols',
    );
    const { calls, onException } = embedder;
    const elections = new Elections(this.#dependencies, embedder, succession);
    this.#elections = elections;
    const dependencies = { ...this.#spawned, calls, onException };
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
