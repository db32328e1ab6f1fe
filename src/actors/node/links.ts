/** The links that are up, by peer. */
import type { dwcp } from '#wire';
import type { LinkMode } from '../../api.ts';
import type { LinkBandwidthLimit } from '../../protocols/link/encoding.ts';
import type { DwcpError } from '../../util/errors.ts';
import type { LinkReport } from '../link/reports.ts';
import { LinkShares } from '../migration/link-shares.ts';
import type { SessionLink } from '../migration/shell.ts';
import type { NodeView } from '../view/view.ts';

export class LinkTable {
  readonly #view: NodeView;
  readonly #links = new Map<string, SessionLink>();
  /** The size of the latest transfer to each peer whose link was down when it began. */
  readonly #pendingTransferSizeByPeer = new Map<string, number>();

  constructor(view: NodeView) {
    this.#view = view;
  }

  get(peer: string): SessionLink | null {
    return this.#links.get(peer) ?? null;
  }

  onLinkUp(report: LinkReport & { type: 'linkUp' }): SessionLink {
    const { peer, bulk, link, send, peerRestarted } = report;
    const entry = { link, send, bulk, shares: new LinkShares(bulk) };
    this.#links.set(peer, entry);
    this.#view.links.set(peer, bulk);
    this.#view.networkPathByPeer.set(peer, report.networkPath);
    this.#view.linkProblemByPeer.delete(peer);
    this.#view.events$.next({ type: 'peerUp', peer, detail: peerRestarted ? 'restarted' : '' });
    return entry;
  }

  onLinkDown(peer: string, error: DwcpError): void {
    this.#links.delete(peer);
    this.#view.links.delete(peer);
    this.#view.networkPathByPeer.delete(peer);
    this.#view.linkProblemByPeer.set(peer, error);
    this.#view.events$.next({ type: 'peerDown', peer, detail: error.message });
  }

  /** Records why a link is down, or cannot carry memory. Null clears the problem. */
  setProblem(peer: string, error: DwcpError | null): void {
    if (error === null) this.#view.linkProblemByPeer.delete(peer);
    else this.#view.linkProblemByPeer.set(peer, error);
  }

  /** The envelope is dropped while the peer is disconnected. */
  send(peer: string, envelope: dwcp.IEnvelope): void {
    this.#links.get(peer)?.send(envelope);
  }

  /**
   * In a large cluster the link may not exist yet. It is then told by `sendPendingTransferSize`.
   */
  announceTransferSize(peer: string, bytes: number): void {
    this.#pendingTransferSizeByPeer.set(peer, bytes);
    this.sendPendingTransferSize(peer);
  }

  sendPendingTransferSize(peer: string): void {
    const [bytes, link] = [this.#pendingTransferSizeByPeer.get(peer), this.#links.get(peer)?.link];
    if (bytes === undefined || link === undefined) return;
    this.#pendingTransferSizeByPeer.delete(peer);
    link.tell({ type: 'willSend', bytes });
  }

  setMode(peer: string, policy: LinkMode | 'auto'): void {
    this.#links.get(peer)?.link.tell({ type: 'setMode', policy });
  }

  setMaxBandwidth(peer: string, limit: LinkBandwidthLimit): void {
    this.#links.get(peer)?.link.tell({ type: 'setMaxBandwidth', ...limit });
  }
}
