// Divides a node's usage among its services. A line is [label, values].

const MAX_LAYERS = 7;

const sum = (values) => values.reduce((total, value) => (value === null ? total : total + value), null);
const added = (lines) => lines[0][1].map((_, i) => sum(lines.map(([, values]) => values[i])));

// resampled returns a metric at the node's times, whose steps may be shorter than the service's.
function resampled({ from, step_seconds: step, figures }, figure, times, scale) {
  const values = figures[figure] ?? [];
  return times.map((time) => {
    const i = Math.min(Math.floor((time + 1 - Date.parse(from) / 1000) / step), values.length - 1);
    const value = values[i] ?? (i === values.length - 1 ? values[i - 1] : null); // the current step may have no sample yet
    return value == null ? null : value * scale;
  });
}

// layers returns one line for each of the largest services, and one for the rest. The choice does not depend on the metric,
// so a service has the same color in all charts.
export function layers(services, figure, times, scale) {
  const used = (h, name) => sum(h.figures[name] ?? []);
  const totals = ['cpu_percent', 'memory_used'].map((name) => [name, sum(services.map((h) => used(h, name))) || 1]);
  const weight = (h) => sum(totals.map(([name, total]) => used(h, name) / total));
  const lines = services.filter((h) => used(h, figure) !== null).sort((a, b) => weight(b) - weight(a)).map((h) => [h.name, resampled(h, figure, times, scale)]);
  const rest = lines.length > MAX_LAYERS ? [['other services', added(lines.splice(MAX_LAYERS - 1))]] : [];
  return [...lines.sort(([a], [b]) => a.localeCompare(b)), ...rest];
}

// piled returns the upper edge of each layer. A missing value counts as 0 where another layer has one.
export function piled(lines) {
  const all = added(lines);
  return lines.map((_, n) => added(lines.slice(0, n + 1)).map((value, i) => (all[i] === null ? null : value ?? 0)));
}
