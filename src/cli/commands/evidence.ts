/**
 * `dwcp evidence`: lists, prints and verifies the signed proofs that a host misbehaved under PBFT.
 */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import type { Command } from 'commander';
import { findConfigFile } from '../../agent/config-file.ts';
import type { StoredRecord } from '../../ports/storage.ts';
import { DwcpError } from '../../util/errors.ts';
import { toPromise } from '../../util/promised.ts';
import { loadConfig } from '../agent-connection.ts';
import { readText } from '../files.ts';
import { addCommand, formatTable, type JsonOption, printResult } from '../output.ts';

interface DataDirectoryOptions extends JsonOption {
  readonly config?: string;
  readonly dataDir?: string;
}

interface CheckOptions extends JsonOption {
  readonly ca: string;
}

export function addEvidenceCommands(program: Command): void {
  const evidence = program
    .command('evidence')
    .description('inspect signed proof that a host lied to a PBFT cluster')
    .addHelpText('after', '\nExample:\n  dwcp evidence list');
  addDataDirectoryOptions(
    addCommand(evidence, 'list', 'list the evidence stored on this host', 'dwcp evidence list'),
  ).action(async (options: DataDirectoryOptions) => {
    const { parseEvidence } = await import('../../actors/pbft/evidence.ts');
    const list = (await readEvidenceRecords(options)).map(({ name, text }) => {
      const { accused, offence, genesis } = parseEvidence(text);
      return { name, accused, offence, group: genesis.group };
    });
    const rows = list.map(({ name, accused, offence, group }) => [name, accused, offence, group]);
    const table = formatTable(['NAME', 'ACCUSED', 'OFFENCE', 'CLUSTER'], rows);
    printResult(
      options,
      list,
      list.length === 0 ? 'this host has no evidence against any host' : table,
    );
  });
  addDataDirectoryOptions(
    addCommand(
      evidence,
      'show <name>',
      'print one piece of evidence as JSON',
      'dwcp evidence show host-c.two-proposals > proof.json',
    ),
  ).action(async (name: string, options: DataDirectoryOptions) => {
    const evidenceRecord = (await readEvidenceRecords(options)).find(
      (record) => record.name === name,
    );
    if (evidenceRecord === undefined) {
      throw new DwcpError(
        'ERR_DWCP_USAGE',
        `this host has no evidence named "${name}" (evidence is a stored proof that another host lied)`,
        {
          hint: 'Use a name that "dwcp evidence list" prints.',
        },
      );
    }
    const { parseEvidence } = await import('../../actors/pbft/evidence.ts');
    const document = parseEvidence(evidenceRecord.text);
    printResult(options, document, JSON.stringify(document, null, 2));
  });
  addCommand(
    evidence,
    'check <file>',
    'verify an evidence file; exits 1 if it proves nothing',
    'dwcp evidence check proof.json --ca ca.pem',
  )
    .requiredOption('--ca <file>', 'the CA certificate, which is all that the check trusts')
    .action(async (file: string, options: CheckOptions) => {
      const { checkEvidence } = await import('../../actors/pbft/evidence.ts');
      const verdict = checkEvidence(readText(file), readText(options.ca));
      const { accused, offence, group } = verdict;
      printResult(
        options,
        verdict,
        `proven: ${accused} is guilty of ${offence} in cluster ${group}`,
      );
    });
}

function addDataDirectoryOptions(command: Command): Command {
  return command
    .option('--config <file>', "the agent's configuration, which names its data directory")
    .option('--data-dir <directory>', 'the data directory itself');
}

interface EvidenceRecord {
  readonly name: string;
  readonly text: string;
}

/**
 * Reads the evidence straight from the data directory. This is safe while the agent runs, because
 * it replaces records atomically.
 */
async function readEvidenceRecords({
  config,
  dataDir,
}: DataDirectoryOptions): Promise<readonly EvidenceRecord[]> {
  const file = findConfigFile(config);
  const directory = dataDir ?? (file === null ? null : (await loadConfig(file)).dataDir);
  if (directory === null || !existsSync(directory)) {
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `cannot read this host's evidence against other hosts: no data directory ${directory ?? 'was named'}`,
      {
        hint: "Pass the agent's configuration with --config FILE, or --data-dir DIRECTORY.",
      },
    );
  }
  const { EVIDENCE_DIRECTORY } = await import('../../actors/pbft/evidence.ts');
  const { NodeDisk } = await import('../../storage/node-disk.ts');
  const { DiskStorage } = await import('../../storage/records.ts');
  const disk = new NodeDisk(resolve(directory), { openFilesMax: 0 });
  try {
    const records = await toPromise<readonly StoredRecord[]>((done) =>
      new DiskStorage(disk).list(EVIDENCE_DIRECTORY, done),
    );
    return records.map(({ key, value }) => {
      return { name: key.slice(EVIDENCE_DIRECTORY.length), text: new TextDecoder().decode(value) };
    });
  } finally {
    await toPromise<void>((done) => disk.close(done));
  }
}
