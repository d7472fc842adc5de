// What the loss of each node or site would do, and the changes that would prevent it.
import { useCluster, useLoad } from '../state.js';
import { html, link, Loading, Note, Page, Problem, Section, State, Table, Time, useTick, Words } from '../ui.js';

// fates has the label and the tone of each fate of a service, an endpoint or data.
const fates = {
  answers: ['keeps answering', 'ok'],
  moves: ['moves', 'ok'],
  impaired: ['lacks a dependency', 'warn'],
  down: ['stays down', 'bad'],
  stays: ['loses a copy', 'ok'],
  follows: ['follows', 'ok'],
  safe: ['safe, but unused', 'warn'],
  behind: ['may lose writes', 'warn'],
  backup: ['needs a restore', 'warn'],
  empty: ['starts empty', 'warn'],
  lost: ['lost with the card', 'bad'],
};

function Fate({ of }) {
  const [label, tone] = fates[of.fate] ?? [of.fate, 'idle'];
  return html`
    <${State} value=${label} tone=${tone} />
    <${Note} text=${of.after && `after ${of.after}`} />
    <${Note} text=${of.max_loss && `may lack the last ${of.max_loss}`} />
    <${Note} text=${of.reason} />`;
}

const Changes = ({ loss }) => html`
  <${State} value=${loss.quorum ? 'accepted' : 'need a person'} tone=${loss.quorum ? 'ok' : 'bad'} />`;

const appLink = (app, name) => html`<a href=${link('apps', app)}>${app}/${name}</a>`;
const fate = { title: 'Forecast', cell: (row) => html`<${Fate} of=${row} />` };
const where = { title: 'Then on', cell: (row) => row.node ?? row.nodes?.join(', ') };
const remedy = { title: 'What to change', cell: (row) => row.remedy && html`<${Words} text=${row.remedy.text} />` };
const backup = {
  title: 'Backup',
  cell: (d) => d.backup && html`${d.backup} ${d.backup_at && html`<small><${Time} value=${d.backup_at} /></small>`}`,
};

const services = [{ title: 'Service', class: 'wide', cell: (s) => appLink(s.app, s.service) }, fate, where, remedy];
const data = [{ title: 'Data', class: 'wide', cell: (d) => appLink(d.app, d.name) }, fate, where, backup, remedy];
const endpoint = (e) => html`${e.name}<${Note} text=${e.app ? `${e.kind} of ${e.app}/${e.service}` : e.kind} />`;
const endpoints = [{ title: 'Endpoint', class: 'wide', cell: endpoint }, fate, where, remedy];

const summaries = (title, href) => [
  { title, cell: (loss) => html`<a href=${href(loss.name)}>${loss.name}</a>` },
  { title: 'Changes', cell: (loss) => html`<${Changes} loss=${loss} />` },
  { title: 'Services', cell: (loss) => loss.services_summary },
  { title: 'Data', cell: (loss) => loss.data_summary },
];

const List = ({ title, rows, ...table }) => html`
  <${Section} title=${title}><${Table} caption=${title} rows=${rows ?? []} rowKey=${(_, i) => i} ...${table} /><//>`;

const AllLosses = ({ forecast: { nodes, sites } }) => html`
  <${List} title="If a node were lost" rows=${nodes} columns=${summaries('Node', (name) => link('forecast', name))} />
  ${sites?.length > 0 && html`
    <${List} title="If a site were lost" rows=${sites} columns=${summaries('Site', (site) => link('forecast', { site }))} />`}`;

const OneLoss = ({ loss }) => html`
  <${Section} title="Changes to the cluster">
    <p><${Changes} loss=${loss} /></p>
    ${loss.remedy && html`<p>To keep a quorum, <${Words} text=${loss.remedy.text} />.</p>`}
  <//>
  <${List} title="Services" rows=${loss.services} columns=${services} empty="No service is affected." />
  <${List} title="Data" rows=${loss.data} columns=${data} empty="No data is affected." />
  ${loss.endpoints?.length > 0 && html`<${List} title="Ports, websites and addresses" rows=${loss.endpoints} columns=${endpoints} />`}`;

export default function Forecast({ id: node, query }) {
  const site = query.get('site');
  const one = node ?? site;
  const path = one ? `/forecast?${new URLSearchParams(node ? { node } : { site })}` : '/forecast';
  // A forecast schedules the cluster once for each node, so it is not renewed for each heartbeat or instance.
  const { nodes, apps } = useCluster();
  const states = [...nodes.map((n) => n.status), ...apps.map((a) => `${a.revision} ${a.state}`)].join();
  const { data: forecast, error } = useLoad(path, [useTick(15000), states]);
  const page = one
    ? { title: `If ${node ?? `the site ${site}`} were lost`, back: { href: '#/forecast', label: 'Forecast' } }
    : { title: 'Forecast', lead: 'What would happen if a node were lost now. Open one for the reasons, and for what to change.' };

  let content;
  if (error) content = html`<${Problem} error=${error} />`;
  else if (!forecast) content = html`<${Loading} />`;
  else if (one) content = html`<${OneLoss} loss=${node ? forecast.nodes[0] : forecast.sites[0]} />`;
  else content = html`<${AllLosses} forecast=${forecast} />`;
  return html`<${Page} ...${page}>${content}<//>`;
}
