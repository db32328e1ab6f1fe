/** A VM whose firmware only halts, for tests of its devices. It costs no processor time. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { directory, MACHINE } from './hosts.ts';

const HLT = 0xf4;
const firmware = join(directory, 'idle.bin');
writeFileSync(firmware, Buffer.alloc(2 ** 16, HLT));

export const IDLE_GUEST: readonly string[] = [
  ...[...MACHINE, '-display', 'none', '-bios', firmware],
  ...['-object', 'memory-backend-file,id=mem0,size=64M,share=on,mem-path=/dev/shm'],
];
