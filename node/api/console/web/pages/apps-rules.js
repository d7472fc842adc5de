// An app's rules with their runs, and its signals.
import { call } from '../api.js';
import { may, useLoad } from '../state.js';
import { ConfirmButton, count, Facts, Field, html, Note, Problem, Section, State, Table, Time, useState, useTick, Words } from '../ui.js';
import { appPath } from './apps-changes.js';
import { visible } from './logs-text.js';
import { actionsColumn, Loaded, Select, Stamp, useOutcome } from './records.js';

const tones = { on: 'ok', running: 'busy', unknown: 'warn' };
const titleOf = (rule) => [rule.service, rule.name].filter(Boolean).join('/');
const pathOf = (rule) => `${appPath(rule.app)}/rules/${encodeURIComponent(rule.service || '-')}/${encodeURIComponent(rule.name)}`;
const failure = (run) => run.error || (run.exit_code ? `exit code ${run.exit_code}` : '');
const shown = (value) => (value === undefined || value === null ? 'unknown' : visible(JSON.stringify(value)));

const Result = ({ run }) => html`<${State} value=${failure(run) ? 'failed' : 'ok'} />`;
const Output = ({ run }) => run.output?.length > 0 && html`<pre>${run.output.map(visible).join('\n')}</pre>`;

function Runs({ rule, round }) {
  const { data, error } = useLoad(pathOf(rule), [round]);
  const values = Object.entries(data?.values ?? {}).map(([name, value]) => [name, html`<code>${shown(value)}</code>`]);
  const facts = [['Skipped', data?.skipped > 0 && count(data.skipped, 'run')], ...values];
  return html`
    <${Section} title="Last runs of ${titleOf(rule)}">
      <${Problem} error=${error} />
      ${facts.some(([, value]) => value) && html`<div class="card"><${Facts} items=${facts} /></div>`}
      ${!error && html`<${Table} caption="Runs" rows=${data && (data.runs ?? [])} empty="No runs since the node or leader started." columns=${[
        { title: 'Started', class: 'stamp', cell: (run) => html`<${Stamp} value=${run.start} />` },
        { title: 'Duration', class: 'tight', cell: (run) => run.duration?.replace(/(\.\d)\d+/, '$1') },
        { title: 'Result', cell: (run) => html`<div class="stack"><p><${Result} run=${run} /> <${Words} text=${failure(run) || run.message} /></p><${Output} run=${run} /></div>` },
      ]} />`}
    <//>`;
}

function Signals({ app, round, onSet }) {
  const signals = useLoad(`${appPath(app.name)}/signals`, [round, app.revision]);
  const settable = (s) => s.source === 'api' && may('apps:write', app.name);
  const set = (s) => html`
    <${ConfirmButton} label="Set" name="Set ${s.name}" title="Set ${s.name}" effect="The rules that read this signal act on the new value."
      run=${(form) => call('PUT', `${appPath(app.name)}/signals/${encodeURIComponent(s.name)}`, { value: form.get('value') }).then(onSet)}>
      ${s.type === 'boolean'
        ? html`<${Select} label="Value" name="value" options=${[['true', 'true'], ['false', 'false']]} initial=${String(!s.value)} />`
        : html`<${Field} label="Value" name="value" type=${s.type} step="any" required=${s.type === 'number'} defaultValue=${s.value} autocapitalize="off" autocomplete="off" />`}
    <//>`;
  return (signals.error || signals.data?.length > 0) && html`
    <${Section} title="Signals">
      <${Loaded} from=${signals} caption="Signals" columns=${[
        { title: 'Signal', cell: (s) => s.name },
        { title: 'Value', cell: (s) => html`<code>${shown(s.value)}</code>` },
        { title: 'Default', cell: (s) => shown(s.default) },
        { title: 'Source', cell: (s) => ({ api: 'API', mqtt: 'MQTT' })[s.source] ?? s.source },
        signals.data?.some(settable) && actionsColumn((s) => settable(s) && set(s)),
      ]} />
    <//>`;
}

export function Rules({ app }) {
  const [changes, setChanges] = useState(0);
  const round = useTick(5000) + changes;
  const changed = () => setChanges((n) => n + 1);
  const rules = useLoad(`/rules?app=${encodeURIComponent(app.name)}`, [round, app.generation]);
  const [opened, setOpened] = useState();
  const [outcome, report] = useOutcome();
  const run = (rule) => async () => {
    const result = await call('POST', `${pathOf(rule)}/run`, {}).finally(changed);
    const text = failure(result) ? `failed: ${failure(result)}` : `ran${result.message ? `: ${result.message}` : ''}`;
    report(html`<p>Rule ${titleOf(rule)} <${Words} text=${text} />.</p><${Output} run=${result} />`, failure(result) ? 'bad' : 'ok');
  };
  const buttons = (r) => html`
    <div class="actions">
      <button aria-label="Runs of ${titleOf(r)}" aria-expanded=${String(opened === titleOf(r))} onClick=${() => setOpened(opened === titleOf(r) ? null : titleOf(r))}>Runs</button>
      ${may('apps:write', app.name) && !['enable', 'alert', 'set'].includes(r.do) && html`
        <${ConfirmButton} label="Run now" name="Run ${titleOf(r)} now" title="Run ${titleOf(r)} now?" run=${run(r)}
          effect="This performs the action \`${r.do}\` once, regardless of the rule's trigger, and waits for the result." />`}
    </div>`;
  const detail = rules.data?.find((r) => titleOf(r) === opened);
  return html`
    ${outcome}
    <${Loaded} from=${rules} caption="Rules" rowKey=${(r) => `${titleOf(r)} ${r.node}`}
      empty=${html`<${Words} text="This app has no rules. Add \`rules\` to a service's \`x-piccolo\` for jobs, image updates and conditions." />`} columns=${[
      { title: 'Rule', cell: (r) => html`${titleOf(r)}<${Note} text=${[r.do !== r.name && r.do, r.node && `on ${r.node}`].filter(Boolean).join(' ')} />` },
      { title: 'Trigger', cell: (r) => html`<span class="mono">${r.trigger}</span>` },
      { title: 'State', cell: (r) => html`<${State} value=${r.state} tone=${tones[r.state] ?? 'idle'} /><${Note} text=${r.problem} />` },
      { title: 'Last run', class: 'nowrap', cell: ({ runs }) => runs?.length > 0 && html`<${Result} run=${runs[0]} /> <${Time} value=${runs[0].start} />` },
      { title: 'Next', cell: (r) => new Date(r.next) > 0 && html`<${Time} value=${r.next} /><small><${Stamp} value=${r.next} /></small>` },
      actionsColumn(buttons),
    ]} />
    ${detail && html`<${Runs} key=${opened} rule=${detail} round=${round} />`}
    <${Signals} app=${app} round=${round} onSet=${changed} />`;
}
