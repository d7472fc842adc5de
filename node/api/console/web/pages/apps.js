// The app list and the app detail page.
import { may, useCluster, useLoad } from '../state.js';
import { appState, html, link, Loading, Note, Page, Problem, Section, State, Table, Time, useState, useStyle, useTick } from '../ui.js';
import { Usage } from '../chart.js';
import { appPath, Pull, Remove, Restart, StopOrStart } from './apps-changes.js';
import { Editor } from './apps-editor.js';
import { Notes } from './apps-plan.js';
import { Revisions } from './apps-revisions.js';
import { Rules } from './apps-rules.js';
import { Services, usageColumns, useStats } from './apps-services.js';
import { readyOf, Status } from './apps-status.js';
import { useRecordsStyle } from './records.js';

function List() {
  const { apps, synced } = useCluster();
  const stats = useStats();
  const deploy = may('apps:write');
  return html`
    <${Page} title="Apps" actions=${html`
      <a class="button" href="#/images?check">Check for updates</a>
      ${deploy && html`<a class="button primary" href="#/deploy">Deploy an app</a>`}`}>
      <${Table} caption="Apps" rows=${synced ? apps : undefined} empty="No apps found.${deploy ? ' Deploy a Compose file to create one.' : ''}" columns=${[
        { title: 'App', cell: (a) => html`<a href=${link('apps', a.name)}>${a.name}</a>` },
        { title: 'State', cell: (a) => html`<${State} value=${appState(a)} /><${Note} text=${a.reason} />` },
        { title: 'Services', cell: (a) => html`<div class="row">${a.services.map((s) => html`<span class="tag">${s.name} ${readyOf(s)}/${s.wanted}</span>`)}</div>` },
        ...usageColumns((a) => stats((c) => c.labels?.['io.piccolo.app'] === a.name)),
        { title: 'Revision', class: 'num', cell: (a) => html`${a.revision} <span class="muted">· <${Time} value=${a.created_at} /></span>` },
      ]} />
    <//>`;
}

const Addresses = ({ endpoints }) => endpoints?.length > 0 && html`
  <${Section} title="Addresses">
    <ul class="addresses">${endpoints.map((e) => html`
      <li class="card">
        ${/^https?:\/\//.test(e.url) ? html`<a href=${e.url} target="_blank" rel="noopener noreferrer">${e.url}<span class="sr-only"> (opens a new tab)</span></a>` : html`<strong>${e.url}</strong>`}
        <small>${e.service} on ${e.node_name || 'every node'}${e.silent?.length > 0 && ` except ${e.silent.join(', ')}`}</small>
        <${Note} text=${e.hint} />
      </li>`)}
    </ul>
  <//>`;

function Tabs({ app, tabs, current }) {
  return html`
    <nav class="tabs" aria-label="Sections of ${app}">${Object.keys(tabs).map((name, i) => html`
      <a href="${link('apps', app)}${i ? `?tab=${name.toLowerCase()}` : ''}" aria-current=${name === current ? 'page' : null}>${name}</a>`)}
    </nav>`;
}

function App({ name, query }) {
  const cluster = useCluster();
  const live = cluster.apps.find((a) => a.name === name);
  const instances = cluster.instances.filter((i) => i.app === name);
  // The stream omits addresses and revisions, so refetch them when the app changes.
  const detail = useLoad(appPath(name), [live?.generation, instances.map((i) => i.node + i.state).join(), useTick(15000)]);
  const revisions = useLoad(live ? `${appPath(name)}/revisions` : null, [live?.revision, live?.state]);
  const [result, setResult] = useState(history.state); // from the deploy page
  const back = { href: '#/apps', label: 'Apps' };
  if (!live) return html`<${Page} title=${name} back=${back}>${detail.error ? html`<${Problem} error=${detail.error} />` : html`<${Loading} />`}<//>`;
  const change = { app: live, onDone: setResult };
  const serving = ['RolledBack', 'RollingBack'].includes(live.state) ? revisions.data?.find((r) => r.revision === live.running_revision) : detail.data?.spec;
  const write = may('apps:write', name);
  const actions = html`
    ${may('logs:read', name) && html`<a class="button" href=${link('logs', { app: name })}>Logs</a>`}
    ${write && live.state !== 'Stopped' && html`<${Restart} ...${change} />`}
    ${write && html`<${Pull} key="pull" ...${change} />`}
    ${write && html`<${StopOrStart} key="power" ...${change} />`}
    ${write && html`<${Remove} key="remove" app=${live} />`}`;
  const lead = html`<${State} value=${appState(live)} /> revision ${live.revision} by ${live.by}, <${Time} value=${live.created_at} />`;
  const tabs = {
    Services: html`<${Services} ...${change} instances=${instances} serving=${serving} /><${Addresses} endpoints=${detail.data?.endpoints} />`,
    Charts: html`<${Usage} app=${name} />`,
    Rules: html`<${Rules} app=${live} />`,
    ...(write && { Compose: html`
      <${Editor} key=${String(query)} ...${change} revision=${query.get('revision')} file=${query.get('file')} />` }),
    Revisions: html`<${Revisions} ...${change} revisions=${revisions} />`,
  };
  const current = Object.keys(tabs).find((title) => title.toLowerCase() === query.get('tab')) ?? 'Services';
  return html`
    <${Page} title=${name} back=${back} lead=${lead} actions=${actions}>
      <${Status} app=${live} instances=${instances} brief=${current !== 'Services'} />
      <${Notes} notes=${result?.notes} warnings=${result?.warnings} />
      <${Tabs} app=${name} tabs=${tabs} current=${current} />
      ${tabs[current]}
    <//>`;
}

export default function Apps({ id, query }) {
  useStyle('pages/apps.css');
  useRecordsStyle();
  return id ? html`<${App} name=${id} query=${query} />` : html`<${List} />`;
}
