/**
 * Published figures for products that cannot run here. They were measured on other hardware, so no
 * ratio is computed.
 */

export interface PublishedFigure {
  /** The benchmark next to which the figure is shown. */
  readonly bench: string;
  readonly product: string;
  readonly figure: string;
  readonly source: string;
}

export const PUBLISHED: readonly PublishedFigure[] = [
  {
    bench: 'transport',
    product: 'VMware vMotion',
    figure: '18, 28 and 36 Gbit/s with one, two and three streams on a 40 GbE card',
    source:
      'https://knowledge.broadcom.com/external/article/323379/improving-performance-for-vmotion-when-u.html',
  },
  {
    bench: 'headline',
    product: 'Hyper-V 2012 R2',
    figure: 'a migration takes over 60 s by TCP, about 15 s compressed, at most 10 s by SMB Direct',
    source: 'https://cloud.watch.impress.co.jp/img/clw/docs/645/576/html/fig-1-7.jpg.html',
  },
];
