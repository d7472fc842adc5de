// A small chart of one metric over time. The caption summarizes it as text.
import { html } from './ui.js';

// outline returns the SVG paths of the line and of the area below it. Null values leave gaps.
function outline(values, top) {
  const x = (i) => ((100 * i) / values.length).toFixed(2);
  const y = (value) => (39 - (38 * value) / top).toFixed(2);
  const runs = [];
  values.forEach((value, i) => {
    if (value === null) return;
    if ((values[i - 1] ?? null) === null) runs.push({ from: x(i), points: `${x(i)} ${y(value)}` });
    runs.at(-1).points += ` ${x(i + 0.5)} ${y(value)}`;
    if ((values[i + 1] ?? null) === null) runs.at(-1).points += ` ${x(i + 1)} ${y(value)}`;
  });
  return { line: runs.map((run) => `M${run.points}`).join(''), area: runs.map((run) => `M${run.points}V40H${run.from}z`).join('') };
}

// Chart draws values on a scale from 0 to max, which defaults to slightly above the highest value.
export function Chart({ title, values, max, format }) {
  const known = values.filter((value) => value !== null);
  if (!known.length) return null;
  const highest = Math.max(...known);
  const [low, high] = [Math.min(...known), highest].map((value) => format(value));
  const { line, area } = outline(values, Math.max(max ?? highest * 1.2, highest) || 1);
  return html`
    <figure class="card chart">
      <figcaption><span>${title}</span> <strong>${format(known.at(-1))}</strong> <small>${low === high ? 'steady' : html`<span class="sr-only">ranging from </span>${low} to ${high}`}</small></figcaption>
      <svg viewBox="0 0 100 40" preserveAspectRatio="none" aria-hidden="true"><path class="area" d=${area} /><path class="line" d=${line} /></svg>
    </figure>`;
}
