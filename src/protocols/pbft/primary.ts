import type { MemberId } from './types.ts';

export function primaryOf(view: number, members: number): MemberId {
  return 1 + ((view - 1) % members);
}
