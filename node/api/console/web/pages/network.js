// The cluster network: service addresses, networks, cluster addresses and tunnels.
import { isIdle, useCluster, useLoad } from '../state.js';
import { html, link, Note, Page, Section, size, State, Table, useTick } from '../ui.js';
import { Loaded, UsedBy, useRecordsStyle } from './records.js';

function Endpoints({ all }) {
  const idle = useCluster().instances.filter(isIdle);
  const endpoints = all.filter((e) => !idle.some((i) => i.id === e.instance && i.node_name === e.node_name));
  const silent = endpoints.filter((e) => !e.answers), answering = endpoints.length - silent.length;
  return html`
    <${State} value=${endpoints.length ? `${answering} of ${endpoints.length}` : 'idle'} tone=${silent.length ? (answering ? 'warn' : 'bad') : answering ? 'ok' : 'idle'} />
    ${silent.map((e) => html`<${Note} text="${e.node_name}: ${e.reason}" />`)}`;
}

const services = [
  { title: 'Service', cell: (s) => html`<a href=${link('apps', s.app)}>${s.app}/${s.service}</a>` },
  { title: 'Address', class: 'num', cell: (s) => s.address },
  { title: 'Networks', cell: (s) => s.networks?.map((n) => n.network).join(', ') },
  { title: 'Published', class: 'words', cell: (s) => [s.host, ...(s.ports ?? []).map((p) => `${p.host_port}:${p.container_port}/${p.protocol}`)].filter(Boolean).join(', ') || null },
  { title: 'Answering', cell: (s) => html`<${Endpoints} all=${s.endpoints ?? []} />` },
];

const networks = [
  { title: 'Network', cell: (n) => n.name },
  { title: 'Apps', cell: (n) => html`<${UsedBy} apps=${n.apps} />` },
  { title: 'Outbound', cell: (n) => (n.internal ? 'blocked' : 'allowed') },
];

const addresses = [
  { title: 'Address', cell: (a) => html`${a.address}<${Note} text=${a.follows && `follows ${a.follows}`} />` },
  { title: 'Held by', cell: (a) => (a.holder ? html`<a href=${link('nodes', a.holder)}>${a.holder}</a>` : html`<${State} value="no node" tone="bad" />`) },
];

const tunnels = [
  { title: 'Tunnel', cell: (l) => `${l.from} to ${l.to}` },
  { title: 'Loss', cell: (l) => html`<${State} value="${l.loss_percent} %" tone=${{ 0: 'ok', 100: 'bad' }[l.loss_percent] ?? 'warn'} /><${Note} text=${l.reason} />` },
  { title: 'Round trip', class: 'num', cell: (l) => l.round_trip_ms > 0 && `${l.round_trip_ms.toFixed(1)} ms` },
  { title: 'Received', class: 'num', cell: (l) => size(l.bytes_received) },
  { title: 'Sent', class: 'num', cell: (l) => size(l.bytes_sent) },
];

export default function Network() {
  useRecordsStyle();
  const { instances, nodes } = useCluster();
  const tick = useTick(15000);
  const network = useLoad('/network', [tick, instances]);
  const floating = useLoad('/addresses', [tick, nodes]).data;
  const range = network.data?.range;
  const links = useLoad(range ? '/network/links' : null, [tick, nodes]);
  return html`
    <${Page} title="Network" lead="Services reach each other by name across nodes${range ? `, at addresses in ${range}` : ''}.">
      <${Section} title="Services">
        <${Loaded} from=${network} rows=${network.data?.services} rowKey=${(s) => `${s.app}/${s.service}`} caption="Services" columns=${services}
          empty="No service uses the cluster network." />
      <//>
      ${range && html`<${Section} title="Networks"><${Table} rows=${network.data.networks} caption="Networks" columns=${networks} /><//>`}
      ${floating?.length > 0 && html`<${Section} title="Cluster addresses"><${Table} rows=${floating} caption="Cluster addresses" columns=${addresses} /><//>`}
      ${range && nodes.length > 1 && html`<${Section} title="Tunnels"><${Loaded} from=${links} caption="Tunnels" columns=${tunnels} /><//>`}
    <//>`;
}
