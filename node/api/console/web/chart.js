// Charts of the usage history of a node or an app. uPlot is loaded when the first chart is shown.
import { reloadWhenPossible } from './boot.js';
import { layers, piled } from './chart-stack.js';
import { useLoad } from './state.js';
import { html, Loading, Problem, size, useEffect, useLayoutEffect, useMemo, useRef, useState, useStyle, useTick } from './ui.js';

const ranges = { Hour: 1, '6 hours': 6, Day: 24, Week: 7 * 24, Month: 31 * 24 };
const heightOf = (lines) => (lines.length > 2 ? 260 : 150);
// The colors are in chart.css. Further lines repeat them, dashed.
const COLORS = 8;

const percent = (value) => `${+(value < 1 ? value.toFixed(2) : value.toPrecision(value < 10 ? 2 : 3))} %`;
const memory = (mib) => size(mib * 2 ** 20);
const rate = (value) => `${size(value)}/s`;
const date = (seconds, options) => new Date(1000 * seconds).toLocaleString(undefined, options);
const day = { month: 'short', day: 'numeric' };
const clock = { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' };
const binarySteps = Array.from({ length: 40 }, (_, i) => 2 ** i);

// chartsOf returns [{title, lines: [[label, values]], format, floor, steps, stacked}]. The axis reaches at least floor.
// In a stacked chart, the first line is the total and the others are parts of it.
function chartsOf(histories, node, services, times) {
  const each = (figure) => histories.map((h) => [h.name, h.figures[figure]]);
  const own = (figure, label = '') => [label, histories[0].figures[figure]];
  if (!node) {
    return [
      { title: 'CPU (100 % is one core)', lines: each('cpu_percent'), format: percent, floor: 1 },
      { title: 'Memory', lines: each('memory_used'), format: memory, floor: 4, steps: binarySteps },
    ];
  }
  const byService = (figure, scale) => {
    const parts = layers(services, figure, times, scale), stacked = parts.length > 0;
    const whole = own(figure, stacked ? 'whole node' : '');
    // The legend shows the last step with any value, so the parts must not outlast the whole.
    return { stacked, lines: [whole, ...parts.map(([label, values]) => [label, values.map((v, i) => (whole[1]?.[i] == null ? null : v))])] };
  };
  return [
    { title: 'CPU', ...byService('cpu_percent', 1 / node.resources.cpu), format: percent, floor: 10 },
    { title: 'Memory', ...byService('memory_used', 1), format: memory, floor: node.resources.memory, steps: binarySteps },
    { title: 'Disk', lines: [own('disk_used_percent')], format: percent, floor: 100 },
    { title: 'Temperature', lines: [own('temperature')], format: (value) => `${Math.round(value)} °C`, floor: 80 },
    { title: 'Network', lines: [own('network_received', 'received'), own('network_sent', 'sent')], format: rate, floor: 1024, steps: binarySteps },
    { title: 'Written to disk', lines: [own('disk_written')], format: rate, floor: 1024, steps: binarySteps },
  ];
}

// plotOptions configures uPlot. current() returns the chart's latest props.
function plotOptions(box, current, onCursor) {
  const { lines, format, floor, steps, stacked } = current();
  const color = (name) => getComputedStyle(box).getPropertyValue(name);
  const axis = { stroke: () => color('--muted'), grid: { stroke: () => color('--line'), width: 1 }, ticks: { show: false }, font: '11px system-ui, sans-serif' };
  const tick = (time, every) => (every >= 86400 || date(time, clock) === '00:00' ? date(time, day) : date(time, clock));
  const known = (values, i) => [values[i - 2], values[i - 1], values[i + 1], values[i + 2]].some((value) => value != null);
  return {
    width: box.clientWidth,
    height: heightOf(lines),
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: 'usage' } },
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx)] },
    scales: { x: { range: () => current().period }, y: { range: (_, __, max) => [0, max > floor ? 1.05 * max : floor] } },
    axes: [
      { ...axis, size: 24, space: 64, values: (_, times, __, ___, every) => times.map((time) => tick(time, every)) },
      { ...axis, size: 66, space: 24, ...(steps && { incrs: steps }), values: (_, values) => values.map(format) },
    ],
    bands: stacked ? lines.slice(2).map((_, n) => ({ series: [n + 3, n + 2] })) : [],
    series: [{}, ...lines.map((_, n) => ({
      stroke: () => color(`--line${n % COLORS}`),
      fill: () => (stacked || lines.length === 1 ? color(`--line${n}`) + (n ? 'bb' : '22') : null),
      width: stacked && n ? 0.5 : 1.5,
      dash: n < COLORS ? undefined : [6, 4],
      // A single missing value is a late sample, not an outage. A value without neighbors is drawn as a point.
      gaps: (plot, _series, _first, _last, gaps) => {
        const step = plot.valToPos(current().times[0] + current().step, 'x', true) - plot.valToPos(current().times[0], 'x', true);
        return gaps.filter(([from, to]) => to - from > 2.5 * step + 1);
      },
      points: { show: false, size: 4, filter: (plot, series) => plot.data[series].flatMap((value, i, all) => (value === null || known(all, i) ? [] : [i])) },
    }))],
  };
}

// Plot is one chart. Its caption shows the latest values, or those at the cursor, which the arrow keys also move.
function Plot(props) {
  const { uPlot, title, lines, format, times, stacked } = props;
  const [box, plot, latest] = [useRef(), useRef(), useRef()];
  const [cursor, setCursor] = useState(null);
  latest.current = props;
  const data = useMemo(() => [times, ...(stacked && lines.length > 1 ? [lines[0][1], ...piled(lines.slice(1))] : lines.map(([, values]) => values))], [lines]);
  useLayoutEffect(() => {
    const made = new uPlot(plotOptions(box.current, () => latest.current, setCursor), data, box.current);
    const resize = new ResizeObserver(([{ contentRect }]) => made.setSize({ width: contentRect.width, height: heightOf(lines) }));
    const theme = matchMedia('(prefers-color-scheme: dark)');
    plot.current = made;
    resize.observe(box.current);
    theme.onchange = () => made.redraw();
    return () => { theme.onchange = null; resize.disconnect(); made.destroy(); };
  }, [lines.map(([label]) => label).join()]);
  useEffect(() => plot.current.setData(data), [times]);

  const last = times.length - 1;
  const newest = times.findLastIndex((_, i) => lines.some(([, values]) => values[i] !== null));
  const at = Math.min(cursor ?? newest, last);
  const when = date(times[at], { ...day, ...clock });
  const shown = lines.map(([label, values]) => [label, values[at] === null ? '–' : format(values[at])]);
  const move = (event) => {
    const to = { ArrowLeft: at - 1, ArrowDown: at - 1, ArrowRight: at + 1, ArrowUp: at + 1, PageDown: at - 20, PageUp: at + 20, Home: 0, End: last }[event.key];
    if (to === undefined) return;
    event.preventDefault();
    const index = Math.max(0, Math.min(to, last));
    plot.current.setCursor({ left: plot.current.valToPos(times[index], 'x'), top: 0 });
    setCursor(index);
  };
  return html`
    <figure class="card chart plot">
      <figcaption>
        <span>${title}</span> <time class="muted">${when}</time>
        <ul>${shown.map(([label, value], n) => html`<li class=${label && `line line${n % COLORS}`}>${label} <strong>${value}</strong></li>`)}</ul>
      </figcaption>
      <div ref=${box} tabindex="0" role="slider" aria-label="${title} over time" aria-valuemin="0" aria-valuemax=${last} aria-valuenow=${at}
        aria-valuetext="${when}: ${shown.map((pair) => pair.join(' ')).join(', ')}" onKeyDown=${move}
        onBlur=${() => plot.current.setCursor({ left: -10, top: -10 })} />
    </figure>`;
}

// aligned returns the props of the charts that have values. All histories end at the same step, but may start later.
function aligned(histories, node, services) {
  const length = (h) => h.figures.cpu_percent?.length ?? 0;
  const [longest] = histories.toSorted((a, b) => length(b) - length(a));
  if (!longest) return [];
  const step = longest.step_seconds;
  const times = Array.from({ length: length(longest) }, (_, i) => Date.parse(longest.from) / 1000 + i * step);
  const period = [Math.min(times[0], times.at(-1) - 10 * step), times.at(-1)]; // a short history fills the width
  const padded = ([label, values]) => [label, [...Array(times.length - values.length).fill(null), ...values]];
  return chartsOf(histories, node, services, times)
    .map((chart) => ({ ...chart, times, step, period, lines: chart.lines.filter(([, values]) => values?.some((v) => v !== null)).map(padded) }))
    .filter((chart) => chart.lines.length);
}

// Usage shows the charts of a node (an object), or of an app (a name) with one line for each service or only the given one.
export function Usage({ node, app, service }) {
  const [hours, setHours] = useState(1);
  const [library, setLibrary] = useState();
  useEffect(() => { import('./vendor/uplot.js').then(setLibrary, reloadWhenPossible); }, []);
  const styled = [useStyle('vendor/uplot.css'), useStyle('chart.css')].every(Boolean);
  const path = node ? `/nodes/${encodeURIComponent(node.id)}` : `/apps/${encodeURIComponent(app)}`;
  const refresh = [useTick(30000)];
  const { data, error } = useLoad(`${path}/usage?last=${hours}h`, refresh);
  const services = useLoad(node && `${path}/usage/services?last=${hours}h`, refresh).data;
  const charts = useMemo(() => data && aligned([data].flat().filter((h) => !service || h.name === service), node, services ?? []), [data, service, services]);
  let body = error ? html`<${Problem} error=${error} />` : html`<${Loading} />`;
  if (charts && library && styled) {
    body = charts.length
      ? html`<div class="plots">${charts.map((chart) => html`<${Plot} key=${chart.title} uPlot=${library.default} ...${chart} />`)}</div>`
      : html`<p class="empty">No metrics in this period.${node ? '' : ' The first ones arrive about two minutes after a service starts.'}</p>`;
  }
  return html`
    <div class="stack">
      <div class="segments ranges" role="group" aria-label="Period of the charts">
        ${Object.entries(ranges).map(([label, n]) => html`<button type="button" aria-pressed=${String(n === hours)} onClick=${() => setHours(n)}>${label}</button>`)}
      </div>
      ${body}
    </div>`;
}
