// Lays out the topology diagram in pixels. Rows wrap, so text is never scaled.
// Each group is a frame with rows of cards. Each pair of rows shares a bus, each card
// has a cable to its bus, and a trunk on the left joins multiple buses.

export const cardHeight = 74;
const cable = 34;
const gap = 12;
const heading = 42;

const chunks = (list, size) => Array.from({ length: Math.ceil(list.length / size) }, (_, i) => list.slice(i * size, (i + 1) * size));

// rowsOf wraps a tier into rows of about equal length.
const rowsOf = (tier, columns) => (tier.length ? chunks(tier, Math.ceil(tier.length / Math.ceil(tier.length / columns))) : []);

// layout positions groups [{title, tiers: [[card]]}]; each tier starts a new row.
export function layout(groups, width) {
  const margin = 2 * gap;
  const room = width - margin - gap;
  const columns = Math.max(1, Math.floor((room + gap) / (148 + gap)));
  const rowsByGroup = groups.map((group) => group.tiers.flatMap((tier) => rowsOf(tier, columns)));
  const longest = Math.max(1, ...rowsByGroup.flat().map((row) => row.length));
  const cardWidth = Math.min(196, Math.floor((room + gap) / longest - gap));
  const step = Math.min(cardWidth + 40, (room + gap) / longest);
  const frames = [];
  const cards = [];
  const buses = [];
  let y = 1;
  const place = (row, top, bus) => row.forEach((card, i) => {
    const middle = Math.round(margin + room / 2 + (i - (row.length - 1) / 2) * step);
    cards.push({ ...card, x: middle - cardWidth / 2, y: top, width: cardWidth, middle, plug: top < bus.y ? top + cardHeight : top, bus: bus.y });
    bus.from = Math.min(bus.from, middle);
    bus.to = Math.max(bus.to, middle);
  });
  groups.forEach((group, g) => {
    const top = y;
    y += heading;
    for (const pair of chunks(rowsByGroup[g], 2)) {
      const [above, below] = pair.length === 1 && buses.length ? [null, pair[0]] : pair;
      const bus = { y: above ? y + cardHeight + cable : y + 4, from: width, to: 0 };
      if (above) place(above, y, bus);
      if (below) place(below, bus.y + cable, bus);
      buses.push(bus);
      y = bus.y + (below ? cable + cardHeight : 4) + 20;
    }
    frames.push({ ...group, y: top, height: y - top });
    y += gap;
  });
  const joined = buses.length > 1;
  const beside = Math.min(...cards.map((card) => card.x)) - 2 * margin;
  const trunkX = groups.every((group) => margin + 10 * group.title.length < beside) ? beside : gap; // avoid crossing a heading
  const wires = buses.map((bus) => `M${joined ? trunkX : bus.from - 24} ${bus.y}H${bus.to + 24}`);
  if (joined) wires.push(`M${trunkX} ${buses[0].y}V${buses.at(-1).y}`);
  return { frames, cards, wires: wires.join(''), height: y - gap + 1 };
}

// arc returns the SVG path of a degraded link between two cards, avoiding their cables.
export function arc(a, b) {
  const [from, to] = a.y < b.y || (a.y === b.y && a.x < b.x) ? [a, b] : [b, a];
  if (from.y === to.y) {
    const [x1, x2, bend] = [from.x + from.width - 14, to.x + 14, (from.plug + 3 * from.bus) / 4];
    return `M${x1} ${from.plug}C${x1} ${bend} ${x2} ${bend} ${x2} ${to.plug}`;
  }
  const [x1, x2, y1] = [from.middle - 30, to.middle - 30, from.y + cardHeight];
  return `M${x1} ${y1}C${x1} ${y1 + cable} ${x2} ${to.y - cable} ${x2} ${to.y}`;
}
