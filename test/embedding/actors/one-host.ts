/** The embedder's actors on the production scheduler, without a cluster around them. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { Subject } from 'rxjs';
import { EmbedderActors } from '../../../src/actors/embedder/actors/facade.ts';
import { createNactHost } from '../../../src/actors/host/nact-host.ts';
import type { PeerProtocol } from '../../../src/actors/protocols.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { StartNodeOptions } from '../../../src/api.ts';
import { systemClock } from '../../../src/system/clock.ts';
import type { DwcpError } from '../../../src/util/errors.ts';
import { PendingCalls } from '../../../src/util/pending-calls.ts';

export interface OneHost {
  readonly actor: DwcpNode['actor'];
  readonly actors: EmbedderActors;
  readonly router: ReturnType<PeerProtocol['spawn']>;
  readonly exceptions: readonly DwcpError[];
}

/** Host "a", whose only peer is "b". */
export function startHost(
  context: TestContext,
  definitions: NonNullable<StartNodeOptions['actors']>,
): OneHost {
  const host = createNactHost({
    clock: systemClock(),
    onCrash: ({ error }) => assert.ifError(error),
  });
  const calls = new PendingCalls();
  context.after(() => {
    calls.close(new Error('the test is over') as DwcpError);
    host.shutdown(() => {});
  });
  const actors = new EmbedderActors(definitions);
  const group = { mayBeMember: (peer: string) => peer === 'b', needLink: () => {} };
  const applied = { entryListeners: [] };
  const dependencies = {
    self: 'a',
    group,
    applied,
    view: { events$: new Subject() },
    log: () => {},
  };
  const router = (actors.protocols[0] as PeerProtocol).spawn(host, dependencies as never);
  const exceptions: DwcpError[] = [];
  const onException = (error: DwcpError): void => void exceptions.push(error);
  const actor = actors.start({ node: { id: 'a' } as DwcpNode, calls, onException });
  return { actor, router, exceptions, actors };
}
