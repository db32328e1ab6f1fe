/** A program: sends memory with the two disk files in its arguments, and prints the counters. */
import { MIB } from '../bulk-pair.ts';
import { sendMemory, writeDisk } from './shared-disk.ts';

const [sourceFile = '', destinationFile = ''] = process.argv
  .slice(2)
  .map((file) => writeDisk(file));
const [sent] = await sendMemory({
  sourceFile,
  destinationFile,
  timeoutMs: 250,
  isEnough: ({ wireBytes }, refusedPages) =>
    sourceFile.endsWith('.works') ? refusedPages > 0 : wireBytes > MIB / 2,
});
process.stdout.write(JSON.stringify(sent));
