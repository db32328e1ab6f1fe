/** Runs `dwcp demo` as a user does. */
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

const DWCP = fileURLToPath(new URL('../../../../bin/dwcp.js', import.meta.url));
const environment = { ...process.env, DWCP_NO_SETUP: '1' };

export interface DemoDocument {
  readonly memoryBytes: number;
  readonly accel: string | null;
  readonly memory: string;
  readonly memoryReason: string | null;
  readonly rounds: number;
  readonly rawBytes: number;
  readonly wireBytes: number;
  readonly pages: { readonly zero: number; readonly raw: number };
  readonly workload: {
    readonly operationsBefore: number;
    readonly operationsAfter: number;
    readonly invariantHeld: boolean;
  };
  readonly owner: { readonly before: string; readonly after: string; readonly epoch: number };
  readonly verified: boolean;
}

export async function runDemo(
  ...flags: readonly string[]
): Promise<{ readonly document: DemoDocument; readonly stderr: string }> {
  const args = [DWCP, 'demo', '--json', ...flags];
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args, {
    env: environment,
  });
  return { document: JSON.parse(stdout) as DemoDocument, stderr };
}
