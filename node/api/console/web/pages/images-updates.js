// The services whose tags refer to newer images. The registries are asked only at the user's request.
import { call } from '../api.js';
import { may, useCluster } from '../state.js';
import { appState, ConfirmButton, html, link, Note, Problem, Section, State, Table, useEffect, useState } from '../ui.js';
import { actionsColumn } from './records.js';

const nameOf = (row) => `${row.app}/${row.service}`;
const distinct = (rows, field) => [...new Set(rows.map((row) => row[field]))];
const having = (rows, field, value) => rows.filter((row) => row[field] === value);
const mayUpdate = (row) => !row.deployment && may('apps:write', row.app)
  && ['outdated', 'rolled-back', 'unresolved'].includes(row.state);

function summary(rows) {
  const counts = distinct(rows, 'state').sort().map((state) => `${having(rows, 'state', state).length} ${state}`);
  return `Services at the last check: ${counts.join(', ') || 'none'}.`;
}

// RowState shows the result of the check, or the app's rollout once the service was updated.
function RowState({ row }) {
  const app = useCluster().apps.find((a) => a.name === row.app);
  if (!row.deployment) return html`<${State} value=${row.state} tone="warn" /><${Note} text=${row.reason} />`;
  if (!app) return html`<${State} value="Removed" />`;
  if (app.revision < row.deployment.revision) return html`<${State} value="Deploying" />`;
  return html`<${State} value=${appState(app)} /><${Note} text=${app.reason || `revision ${app.revision}`} />`;
}

export function Updates({ checkNow }) {
  const [{ rows, error, busy }, setResult] = useState({});
  const check = () => {
    if (busy) return;
    setResult({ busy: true });
    call('GET', '/updates').then((list) => setResult({ rows: list }), (failure) => setResult({ error: failure }));
  };
  useEffect(() => { if (checkNow) check(); }, [checkNow]);

  // An app that refuses its update does not hold up the others.
  const update = async (selected) => {
    const results = {};
    for (const app of distinct(selected, 'app')) {
      const query = new URLSearchParams(having(selected, 'app', app).map((row) => ['service', row.service]));
      results[app] = await call('POST', `/apps/${encodeURIComponent(app)}/pull?${query}`, {})
        .then((deployment) => ({ deployment }), (failure) => ({ reason: `Update failed: ${failure.detail}` }));
    }
    const withResult = (row) => (selected.includes(row) ? { ...row, ...results[row.app] } : row);
    setResult((old) => ({ ...old, rows: old.rows?.map(withResult) }));
  };
  const button = (label, name, selected) => html`
    <${ConfirmButton} label=${label} name=${name} title="${name}?" run=${() => update(selected)}
      effect="This deploys the newer images of ${selected.map(nameOf).join(', ')}. Protected volumes get a snapshot first. A revision that fails is rolled back." />`;

  const shown = rows?.filter((row) => row.state === 'outdated' || row.reason) ?? [];
  const outdated = having(shown, 'state', 'outdated').filter(mayUpdate);
  const failed = distinct(having(shown, 'state', 'unknown'), 'registry');
  const rowActions = (row) => {
    const ofApp = having(outdated, 'app', row.app);
    return mayUpdate(row) && html`
      <div class="actions">
        ${button('Update', `Update ${nameOf(row)}`, [row])}
        ${ofApp.length > 1 && ofApp[0] === row && button('Update app', `Update app ${row.app}`, ofApp)}
      </div>`;
  };
  const columns = [
    { title: 'Service', cell: (row) => html`<a href=${link('apps', row.app)}>${nameOf(row)}</a>` },
    { title: 'Image', cell: (row) => row.image },
    { title: 'State', cell: (row) => html`<${RowState} row=${row} />` },
    shown.some(mayUpdate) && actionsColumn(rowActions),
  ];
  const actions = html`
    <button type="button" aria-disabled=${busy ? 'true' : null} onClick=${check}>Check for updates</button>
    ${outdated.length > 0 && button('Update all', 'Update all outdated services', outdated)}`;
  const withoutResult = busy ? 'Asking the registries…' : 'Find the services whose tag refers to a newer image.';
  return html`
    <${Section} title="Updates" actions=${actions}>
      <div class="stack">
        <p class="muted" aria-live="polite">${rows ? summary(rows) : withoutResult}</p>
        <${Problem} error=${failed.length > 0 ? `cannot check some images at ${failed.join(', ')}` : error} />
        ${shown.length > 0 && html`<${Table} caption="Updates" rows=${shown} columns=${columns} rowKey=${nameOf} />`}
      </div>
    <//>`;
}
