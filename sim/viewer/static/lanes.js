/**
 * Draws the two canvases: one lane per host with message arrows, and a histogram of the matching
 * rows over time.
 */
export const ROW_PX = 22;
/** The margin left of the lanes, where the length of idle periods is printed. */
export const GUTTER_PX = 64;
const IDLE_US = 10_000;
/** How many rows below the viewport are drawn too, because their arrows may begin inside it. */
const ROWS_AHEAD = 200;
const INK = { text: '#5c6878', lane: '#dce1e8', message: '#1660b8', bad: '#b42318' };

/** Binary search: the first index in the sorted `list` for which `isBefore` is false. */
export function search(list, isBefore) {
  let [low, high] = [0, list.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isBefore(list[middle])) low = middle + 1;
    else high = middle;
  }
  return low;
}

/**
 * `shown` holds the indices of the rows that match the filter. Drawing starts at `shown[first]`,
 * below a header row of lane names.
 */
export function drawLanes(canvas, { rows, lanes }, shown, first) {
  const { pen, width, height } = cleared(canvas);
  if (width <= GUTTER_PX) return;
  const lanePx = (width - GUTTER_PX) / lanes.length;
  const x = (lane) => GUTTER_PX + (lane + 0.5) * lanePx;
  const y = (place) => (place - first + 1.5) * ROW_PX;
  for (const lane of lanes.keys()) line(pen, INK.lane, x(lane), 0, x(lane), height);
  const end = Math.min(shown.length, first + height / ROW_PX + ROWS_AHEAD);
  for (let place = first; place < end; place += 1) {
    const { atUs, lane, from, cause, kind, isLost, targets = [], changes } = rows[shown[place]];
    const here = y(place);
    idle(pen, place === 0 ? 0 : atUs - rows[shown[place - 1]].atUs, here - ROW_PX / 2, width);
    if (kind === 'fault') line(pen, INK.bad, GUTTER_PX, here, width, here);
    for (const target of targets) dot(pen, x(target), here, 3, INK.bad);
    if (from !== null) {
      const sent = search(shown, (index) => index < cause);
      // If the filter hides the sending row, start the arrow between its two visible neighbours.
      arrow(pen, [x(from), y(shown[sent] === cause ? sent : sent - 0.5)], [x(lane), here], isLost);
    } else if (lane !== null) dot(pen, x(lane), here, 2, INK.text);
    for (const [changed] of changes) dot(pen, x(changed), here, 4, '#d9822b');
  }
  pen.clearRect(0, 0, width, ROW_PX);
  pen.fillStyle = INK.text;
  for (let lane = 0; lane < lanes.length; lane += Math.ceil(24 / lanePx)) {
    const name = lanePx < 48 ? lanes[lane].replace(/^(.)\D*/, '$1') : lanes[lane];
    pen.fillText(name, x(lane), 15);
  }
}

export function drawDensity(canvas, rows, shown) {
  const { pen, width, height } = cleared(canvas);
  const spanUs = Math.max(1, rows.at(-1).atUs - rows[0].atUs);
  const x = ({ atUs }) => Math.floor(((atUs - rows[0].atUs) / spanUs) * (width - 2));
  const counts = new Uint32Array(width);
  for (const index of shown) counts[x(rows[index])] += 1;
  const most = Math.max(1, ...counts);
  pen.fillStyle = INK.message;
  for (const [at, count] of counts.entries()) {
    pen.fillRect(at, height, 2, -Math.sqrt(count / most) * (height - 6));
  }
  pen.fillStyle = INK.bad;
  for (const row of rows) if (row.kind === 'fault') pen.fillRect(x(row), 0, 2, 4);
}

function cleared(canvas) {
  const { clientWidth: width, clientHeight: height } = canvas;
  canvas.width = width * devicePixelRatio;
  canvas.height = height * devicePixelRatio;
  const pen = canvas.getContext('2d');
  pen.scale(devicePixelRatio, devicePixelRatio);
  pen.font = '11px system-ui, sans-serif';
  pen.textAlign = 'center';
  return { pen, width, height };
}

function idle(pen, us, y, width) {
  if (us < IDLE_US) return;
  line(pen, INK.lane, GUTTER_PX, y, width, y);
  pen.fillStyle = INK.text;
  const length = us < 1e6 ? `${Math.round(us / 1e3)} ms` : `${(us / 1e6).toFixed(1)} s`;
  pen.fillText(`+${length}`, GUTTER_PX / 2, y + 4);
}

/** A lost message ends in a cross. */
function arrow(pen, [fromX, fromY], [toX, toY], isLost) {
  const ink = isLost ? INK.bad : INK.message;
  line(pen, ink, fromX, fromY, toX, toY);
  const back = Math.atan2(fromY - toY, fromX - toX);
  const barbs = isLost ? [1, 3, 5, 7].map((n) => (n * Math.PI) / 4) : [back - 0.4, back + 0.4];
  for (const angle of barbs) {
    line(pen, ink, toX, toY, toX + 8 * Math.cos(angle), toY + 8 * Math.sin(angle));
  }
}

function line(pen, ink, fromX, fromY, toX, toY) {
  pen.strokeStyle = ink;
  pen.beginPath();
  pen.moveTo(fromX, fromY);
  pen.lineTo(toX, toY);
  pen.stroke();
}

function dot(pen, x, y, radius, ink) {
  pen.fillStyle = ink;
  pen.beginPath();
  pen.arc(x, y, radius, 0, 2 * Math.PI);
  pen.fill();
}
