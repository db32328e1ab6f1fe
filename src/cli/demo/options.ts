import type { JsonOption } from '../output.ts';

export interface DemoCommandOptions extends JsonOption {
  readonly guest: string;
  readonly accel?: 'kvm' | 'tcg' | 'auto';
  readonly size?: string;
  readonly dirtyRate?: string;
  readonly mode: string;
  readonly profile?: string;
  readonly allowPostcopy?: boolean;
  readonly disk?: boolean;
  readonly inside?: string;
  readonly transport: string;
  readonly requireTransport?: boolean;
  readonly electionMs: string;
  readonly trust: string;
  readonly page?: string;
}
