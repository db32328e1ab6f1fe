/** A time-series chart. uPlot is loaded as a classic script, so it is a global. */
import { Component, h } from '/page/preact.js';

const COLOURS = ['#2f7fd6', '#d9822b', '#3a9d5d'];
const HEIGHT = 200;

export class Chart extends Component {
  componentDidMount() {
    this.plot = new window.uPlot(this.options(), this.props.columns, this.place);
    this.resize = () => this.plot.setSize({ width: this.place.clientWidth, height: HEIGHT });
    window.addEventListener('resize', this.resize);
  }

  componentDidUpdate() {
    this.plot.setData(this.props.columns);
  }

  componentWillUnmount() {
    window.removeEventListener('resize', this.resize);
    this.plot.destroy();
  }

  options() {
    const { names, format } = this.props;
    const ink = getComputedStyle(this.place).color;
    const axis = { stroke: ink, grid: { stroke: `color-mix(in srgb, ${ink} 12%, transparent)` } };
    const value = (_plot, number) => (number === null ? '-' : format(number));
    return {
      width: this.place.clientWidth,
      height: HEIGHT,
      scales: { y: { range: (_plot, _least, most) => [0, Math.max(1, most * 1.1)] } },
      axes: [axis, { ...axis, size: 90, values: (_plot, ticks) => ticks.map(format) }],
      series: [
        {},
        ...names.map((label, index) => ({ label, value, stroke: COLOURS[index], width: 2 })),
      ],
    };
  }

  render() {
    const hold = (element) => {
      this.place = element ?? this.place;
    };
    return h('figure', { ref: hold, 'aria-label': this.props.names.join(', ') });
  }
}
