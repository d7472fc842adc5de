import { useCluster, useLoad, useSession } from '../state.js';
import { appState, count, Facts, html, link, Loading, Page, Problem, Section, State, Table, Time, useLayoutEffect, useRef, useState, useStyle, useTick, Words } from '../ui.js';
import { isDegraded, isLost, NodeLink, roleOf, siteOf, statusOf, toneOfNode, useNodes } from '../boards.js';
import { arc, cardHeight, layout } from './topology-layout.js';

const back = { href: '#/topology', label: 'Topology' };
const connection = (cluster) => (cluster.connected ? 'Connected' : 'Disconnected');

function roundTrip(measured) {
  if (!measured.round_trip_ms) return 'no response';
  return `${measured.round_trip_ms.toFixed(1)} ms`;
}

function nodeCard(node, leader, links) {
  const measured = links.find((l) => l.to === node.name);
  const weak = isDegraded(node) || (measured?.round_trip_ms > 0 && measured.loss_percent > 0);
  return {
    key: node.id, name: node.name, href: link('nodes', node.name), role: roleOf(node, leader), kind: node.name === leader ? 'leader' : node.role,
    state: statusOf(node), tone: toneOfNode(node), cable: isLost(node) ? 'cut' : weak ? 'weak' : 'whole',
    delay: !isLost(node) && measured?.round_trip_ms > 0 && roundTrip(measured),
  };
}

const clusterCard = (cluster, href, role) => ({
  key: cluster.id, name: cluster.name, href, role, kind: 'cluster',
  state: connection(cluster), tone: cluster.connected ? 'ok' : 'bad', cable: cluster.connected ? 'whole' : 'cut',
});

// groupsOf returns the diagram's groups in order: the parent, sites with masters, other sites, children.
function groupsOf(nodes, leader, links, { parent, children }) {
  const sites = [...new Set(nodes.map(siteOf))].sort().map((site) => ({
    title: `Site ${site}`, href: link('nodes', { site }),
    tiers: ['master', 'sub'].map((role) => nodes.filter((n) => siteOf(n) === site && n.role === role).map((n) => nodeCard(n, leader, links))),
  })).sort((a, b) => !a.tiers[0].length - !b.tiers[0].length);
  const childCards = children.map((c) => clusterCard(c, link('topology', c.name), `cluster, ${count(c.summary.nodes?.length ?? 0, 'node')}`));
  return [
    parent && { title: 'Parent cluster', tiers: [[clusterCard(parent, '#/topology/(parent)', 'cluster')]] },
    ...sites,
    children.length > 0 && { title: 'Child clusters', tiers: [childCards] },
  ].filter(Boolean);
}

// badLinks returns the degraded links without duplicates, since both ends report each link.
const badLinks = (nodes) => [...new Map(nodes.flatMap((n) => n.degraded ?? []).map((l) => [`${l.from} ${l.to}`, l])).values()];

// shorten elides the middle of text, because node names tend to differ at the end.
function shorten(text, pixels) {
  const letters = [...text];
  const fit = Math.floor(pixels / 9.2);
  return letters.length <= fit ? text : `${letters.slice(0, fit - 6).join('')}…${letters.slice(-5).join('')}`;
}

const marks = { ok: 'M0 5a5 5 0 1 0 10 0A5 5 0 1 0 0 5', warn: 'M5 0l5 10H0z', bad: 'M2 0l3 3 3-3 2 2-3 3 3 3-2 2-3-3-3 3-2-2 3-3-3-3z', busy: 'M5 0l5 5-5 5-5-5z', idle: 'M1 1h8v8H1z' };

function Cable({ card: { middle, plug, bus, cable, delay } }) {
  const half = (plug + bus) / 2;
  return html`
    <g class="cable ${cable}" aria-hidden="true">
      <path d="M${middle} ${plug}V${bus}" />
      <circle cx=${middle} cy=${bus} r="3.5" />
      ${cable === 'cut' && html`<circle class="gap" cx=${middle} cy=${half} r="9" /><path class="cross" d="M${middle - 5} ${half - 5}l10 10m0-10-10 10" />`}
      ${delay && html`<text x=${middle + 8} y=${half + 4}>${delay}</text>`}
    </g>`;
}

const Card = ({ card }) => html`
  <a href=${card.href} class="thing ${card.kind} ${card.tone}">
    <title>${`${card.name}, ${card.role}, ${card.state}`}</title>
    <g transform="translate(${card.x} ${card.y})">
      <rect width=${card.width} height=${cardHeight} rx=${card.kind === 'cluster' ? 20 : 8} />
      <text class="name" x="12" y="23">${shorten(card.name, card.width - (card.kind === 'leader' ? 40 : 22))}</text>
      <text x="12" y="42">${card.role}</text>
      <path class="mark" transform="translate(12 52)" d=${marks[card.tone]} />
      <text class="word" x="27" y="61.5">${card.state.length > 16 ? card.state.split(' ')[0] : card.state}</text>
      ${card.kind === 'leader' && html`<path class="crown" transform="translate(${card.width - 26} 11)" d="M0 2l4.5 4L8 0l3.5 6L16 2l-2 10H2z" />`}
    </g>
  </a>`;

function Picture({ groups, bad }) {
  const box = useRef();
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => requestAnimationFrame(() => box.current && setWidth(box.current.clientWidth)));
    observer.observe(box.current);
    setWidth(box.current.clientWidth);
    return () => observer.disconnect();
  }, []);
  const { frames, cards, wires, height } = layout(groups, width);
  const node = (name) => cards.find((card) => card.name === name && card.kind !== 'cluster');
  const inside = (frame) => cards.filter((card) => card.y > frame.y && card.y < frame.y + frame.height);
  return html`
    <div class="picture" ref=${box}>${width > 0 && html`
      <svg width=${width} height=${height} role="group" aria-label="The cluster's sites, nodes and links">
        ${frames.map((frame) => html`<rect class="frame" x=".5" y=${frame.y} width=${width - 1} height=${frame.height} rx="10" />`)}
        <path class="wires" d=${wires} />
        ${cards.map((card) => html`<${Cable} key=${card.key} card=${card} />`)}
        ${bad.filter((l) => node(l.from) && node(l.to)).map((l) => html`<path class="bad-link" d=${arc(node(l.from), node(l.to))} />`)}
        ${frames.map((frame) => {
          const title = html`<text class="heading" x="24" y=${frame.y + 27}>${shorten(frame.title, width - 48)}</text>`;
          return html`<g key=${frame.title}>${frame.href ? html`<a href=${frame.href}>${title}</a>` : title}${inside(frame).map((card) => html`<${Card} key=${card.key} card=${card} />`)}</g>`;
        })}
      </svg>`}
    </div>`;
}

const Legend = () => html`
  <ul class="legend" aria-label="Legend">${[['whole', 'reachable'], ['weak', 'degraded'], ['cut', 'lost']].map(([kind, word]) => html`
    <li><svg width="30" height="12" class="cable ${kind}" aria-hidden="true"><path d="M0 6h30" />${kind === 'cut' && html`<path class="cross" d="M10 1l10 10m0-10-10 10" />`}</svg>${word}</li>`)}
  </ul>`;

// Links lists the diagram's links in a table.
function Links({ links, bad, error }) {
  if (!links.length && !bad.length && !error) return null;
  const failing = (l) => bad.some((b) => b.from === l.from && b.to === l.to);
  const rows = [...bad, ...links.filter((l) => !failing(l)).sort((a, b) => a.to.localeCompare(b.to, 'en', { numeric: true }))];
  const state = (l) => (!l.round_trip_ms ? ['No response', 'bad'] : l.loss_percent ? [`${l.loss_percent} % loss`, 'warn'] : ['Reachable', 'ok']);
  return html`
    <${Section} title="Links">
      <${Problem} error=${error} />
      <${Table} caption="Links" rows=${rows} rowKey=${(l) => `${l.from} ${l.to}`} columns=${[
        { title: 'Link', cell: (l) => html`<${NodeLink} name=${l.from} /> to <${NodeLink} name=${l.to} />` },
        { title: 'State', cell: (l) => html`<${State} value=${state(l)[0]} tone=${state(l)[1]} />${l.reason && html`<small><${Words} text=${l.reason} /></small>`}` },
        { title: 'Round trip', class: 'num', cell: (l) => (l.round_trip_ms ? roundTrip(l) + (l.kind === 'relay' ? ', relayed' : '') : null) },
      ]} />
    <//>`;
}

function Cluster({ related }) {
  const styled = useStyle('pages/topology.css');
  const nodes = useNodes();
  const leader = useCluster().status?.self.leader;
  const probe = useLoad('/network/links', [useTick(15000), nodes?.map(statusOf).join()]);
  if (!nodes || !styled) return html`<${Page} title="Topology"><${Loading} /><//>`;
  const links = probe.data ?? [];
  const bad = badLinks(nodes);
  const lead = [count(nodes.length, 'node'), count(nodes.filter((n) => n.role === 'master').length, 'master'), count(new Set(nodes.map(siteOf)).size, 'site')];
  const shown = (error) => (error?.kind === 'disconnected' ? null : error); // already shown in the banner
  return html`
    <${Page} title="Topology" lead=${lead.join(' · ')} actions=${html`<${Legend} />`}>
      <${Picture} groups=${groupsOf(nodes, leader, links, related.data ?? { children: [] })} bad=${bad} />
      <${Problem} error=${!related.data && shown(related.error)} />
      <${Links} links=${links} bad=${bad} error=${shown(probe.error)} />
    <//>`;
}

const Parent = ({ parent }) => html`
  <${Page} title=${parent.name} back=${back} lead="The parent of this cluster">
    <div class="card"><${Facts} items=${[
      ['State', html`<${State} value=${connection(parent)} /> <${Words} text=${parent.trouble} />`],
      ['Registered as', parent.as],
      ['Joined', html`<${Time} value=${parent.joined_at} />`],
    ]} /></div>
  <//>`;

function Child({ child }) {
  const { nodes = [], apps = [], alerts = [], version } = child.summary;
  const name = { title: 'Name', cell: (row) => row.name };
  return html`
    <${Page} title=${child.name} back=${back} lead="A child of this cluster">
      <div class="card"><${Facts} items=${[
        ['State', html`<${State} value=${connection(child)} />`],
        ['Last seen', child.as_of && html`<${Time} value=${child.as_of} /> (the data below is from that time)`],
        ['Version', version],
        ['Joined', html`<${Time} value=${child.joined_at} />`],
        ['Labels', Object.entries(child.labels ?? {}).map((pair) => pair.join('=')).join(', ')],
      ]} /></div>
      <${Section} title="Nodes"><${Table} caption="Nodes of the child cluster" rows=${nodes} columns=${[
        name, { title: 'Role', cell: (n) => n.role }, { title: 'State', cell: (n) => html`<${State} value=${n.status} />` }]} /><//>
      <${Section} title="Apps"><${Table} caption="Apps of the child cluster" rows=${apps} columns=${[
        name, { title: 'State', cell: (a) => html`<${State} value=${appState(a)} /><small>${a.reason}</small>` }]} /><//>
      <${Section} title="Alerts"><${Table} caption="Most severe alerts of the child cluster" rows=${alerts} columns=${[
        { title: 'Severity', cell: (a) => html`<${State} value=${a.severity} />` },
        { title: 'Message', cell: (a) => `${a.node || 'cluster'}: ${a.message}` },
        { title: 'Raised', cell: (a) => html`<${Time} value=${a.raised_at} />` }]} /><//>
    <//>`;
}

export default function Topology({ id }) {
  // The cluster list includes the names of all apps, so app-scoped roles may not read it.
  const limited = useSession().apps?.length > 0;
  const related = useLoad(limited && !id ? null : '/clusters', [useTick(5000), useCluster().topology]);
  if (!id) return html`<${Cluster} related=${related} />`;
  const { parent, children } = related.data ?? {};
  const child = children?.find((c) => c.name === id);
  if (child) return html`<${Child} child=${child} />`;
  if (parent && id === '(parent)') return html`<${Parent} parent=${parent} />`;
  const error = related.error ?? (children && { detail: 'cluster not found', hint: 'see the Topology page for the parent and child clusters' });
  return html`<${Page} title=${id} back=${back}>${error ? html`<${Problem} error=${error} />` : html`<${Loading} />`}<//>`;
}
