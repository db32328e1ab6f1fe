/** `dwcp forecast`: the expected rates of an agent's links. */
import type { Command } from 'commander';
import type { PeerForecast } from '../../../ports/placement.ts';
import { DwcpError } from '../../../util/errors.ts';
import { formatRate } from '../../../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../../agent-connection.ts';
import { addCommand, formatTable, printResult } from '../../output.ts';

export function addForecastCommand(program: Command): void {
  const description = 'show the expected throughput of each link over the next 30 s';
  const example = 'dwcp forecast host-b';
  const command = addCommand(program, 'forecast [peer]', description, example);
  addConnectionOptions(command).action(
    async (peer: string | undefined, options: ConnectionOptions) => {
      const all = await withAgent(options, (client) => client.forecasts());
      const forecasts = all.filter((each) => peer === undefined || each.peer === peer);
      if (peer !== undefined && forecasts.length === 0) {
        throw new DwcpError(
          'ERR_DWCP_PEER_UNREACHABLE',
          `this host has no working link to "${peer}"`,
          {
            hint: '"dwcp status" lists the links of this host, and why one is down.',
          },
        );
      }
      const header = ['PEER', 'NEXT 30 S', '80 % INTERVAL', '90 % INTERVAL', 'BY', 'SAMPLES'];
      printResult(options, forecasts, formatTable(header, forecasts.map(forecastRow)));
    },
  );
}

function forecastRow({ peer, forecast, samples }: PeerForecast): readonly string[] {
  const formatPredictionInterval = (
    bounds: { readonly low: number; readonly high: number } | null,
  ): string =>
    bounds === null ? 'unknown' : `${formatRate(bounds.low)} to ${formatRate(bounds.high)}`;
  if (forecast === null) return [peer, 'unknown', 'unknown', 'unknown', '-', String(samples)];
  const { bytesPerSec, within80, within90, by } = forecast;
  return [
    peer,
    formatRate(bytesPerSec),
    formatPredictionInterval(within80),
    formatPredictionInterval(within90),
    by,
    String(samples),
  ];
}
