// The manual page dwcp(1): the reference of commands, converted from Markdown.
import { commandsPage } from '../reference/commands.mjs';

export function manualPage(version, date) {
  const [, ...paragraphs] = commandsPage();
  return `.TH DWCP 1 ${date.toISOString().slice(0, 10)} "dwcp ${version}"
.nh
.ad l
.SH NAME
dwcp \\- migrate running VMs between hosts, and agree on who owns them
.SH SYNOPSIS
.B dwcp
.I command
.RI [ options ]
.SH DESCRIPTION
${paragraphs
  .flatMap((paragraph) => paragraph.split(/\n+/))
  .map(convertLine)
  .join('\n')}
.SH FILES
.TP
.I /etc/dwcp/agent.yaml
The agent's configuration.
.TP
.I /var/lib/dwcp
The cluster's state, and disks that were copied here.
.TP
.I /usr/share/doc/dwcp/manual
The full manual.
.SH SEE ALSO
.BR virsh (1),
.BR journalctl (1)
`;
}

function convertLine(line) {
  const [, mark, text] = /^(##+ |- |)(.*)$/.exec(line);
  if (mark === '## ') return `.SH ${convertText(text.toUpperCase())}`;
  if (mark === '### ') return `.SS ${convertText(text)}`;
  if (mark === '') return `.PP\n${convertText(text)}`;
  const [, option, meaning] = /^(`-.*?`(?: \(required\))?): (.*)$/.exec(text) ?? [];
  if (option === undefined) return `.IP \\(bu 2\n${convertText(text)}`;
  return `.TP\n${convertText(option)}\n${convertText(meaning)}`;
}

function convertText(text) {
  return text
    .replace(/\[([^\]]+)\]\([^)]+\)/g, '$1')
    .replaceAll('\\', '\\e')
    .replaceAll('-', '\\-')
    .replaceAll('|', '|\\:')
    .replaceAll('†', '\\(dg')
    .replace(/`(.*?)`/g, '\\fB$1\\fR')
    .replace(/^[.']/, '\\&$&');
}
