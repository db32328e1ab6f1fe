/**
 * Makes VMs wait to come to this host until the embedder's program has had its turn to register
 * with `eachVm`. Each starter holds the gate shut until it has handed the node over. It also shuts
 * while an actor that had registered is restarted.
 */
import type { DwcpNode } from '../../api/node.ts';

export class StartupGate {
  #holdCount = 0;
  #openCallbacks: (() => void)[] = [];

  get isOpen(): boolean {
    return this.#holdCount === 0;
  }

  /** Returns the function that ends the hold. Only its first call counts. */
  hold(): () => void {
    let isHeld = true;
    this.#holdCount += 1;
    return () => {
      if (!isHeld) return;
      isHeld = false;
      this.#holdCount -= 1;
      if (this.isOpen) for (const next of this.#openCallbacks.splice(0)) next();
    };
  }

  whenOpen(next: () => void): void {
    if (this.isOpen) next();
    else this.#openCallbacks.push(next);
  }
}

/** The gate of each running node. */
export const startupGates: WeakMap<DwcpNode, StartupGate> = new WeakMap();

/**
 * For a starter that awaits more between starting the node and returning it. Call this right after
 * the node has started, and the returned function just before returning. The gate then opens once
 * the event loop has turned, by when the caller's `await` has continued.
 */
export function blockVmArrivals(node: DwcpNode): () => void {
  const release = startupGates.get(node)?.hold() ?? (() => {});
  return () => void setImmediate(release);
}
