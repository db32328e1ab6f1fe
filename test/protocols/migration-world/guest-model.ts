/**
 * Models one guest with copies on two hosts, reduced to what matters for ownership: which copies
 * exist, which run, and which outlive their agents.
 */
export type HostName = 'source' | 'destination';
export type CopyState = 'absent' | 'running' | 'stopped' | 'killed';

export class GuestModel {
  readonly copies: Record<HostName, CopyState> = { source: 'running', destination: 'absent' };
  readonly violations: string[] = [];
  /**
   * An operator claimed the VM for a third host, which restarted it. Neither copy may run again.
   */
  runsElsewhere = false;
  /**
   * The destination's copy has run at some point, or stayed paused there because it was paused on
   * the source.
   */
  hasArrived = false;

  /**
   * The host lost power or its operator stopped everything on it, so nothing runs there any more.
   */
  powerOff(host: HostName): void {
    if (this.copies[host] === 'running') this.copies[host] = 'killed';
  }

  set(host: HostName, state: CopyState): void {
    if (this.copies[host] === 'killed') {
      if (state === 'running') this.violations.push(`a killed copy ran on ${host}`);
      return;
    }
    this.copies[host] = state;
    if (host === 'destination' && state === 'running') this.hasArrived = true;
    if (this.copies.source === 'running' && this.copies.destination === 'running') {
      this.violations.push('the guest runs on both hosts');
    }
    if (this.runsElsewhere && state === 'running') {
      this.violations.push(`the guest runs on both hosts, on ${host} and on a third`);
    }
    const isDestroyed = host === 'source' && state === 'killed';
    if (isDestroyed && !this.hasArrived && !this.runsElsewhere) {
      this.violations.push('the source was killed and the guest never ran elsewhere');
    }
  }

  get runningCount(): number {
    return Object.values(this.copies).filter((state) => state === 'running').length;
  }
}
