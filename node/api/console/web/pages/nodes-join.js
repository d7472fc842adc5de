// Adding a board: creates a join token and shows the command that uses it.
import { call } from '../api.js';
import { now, useLoad } from '../state.js';
import { ConfirmButton, html, Page, Problem, Section, Time, useRef, useState, Words } from '../ui.js';
import { NodeLink, NodeState } from '../boards.js';
import { actionsColumn, creatorColumn, Loaded, Secret, Select, useOutcome, useRecordsStyle } from './records.js';

function Command({ token, nodes }) {
  const [before] = useState(nodes.map((n) => n.id));
  const joined = nodes.filter((n) => !before.includes(n.id));
  return html`
    <div class="notice stack" role="status">
      <p>Run this as root on the new board. <strong>The command admits one board within an hour, and is shown only once.</strong></p>
      <${Secret} text=${token.join_command} noun="command" />
      ${joined.length ? joined.map((n) => html`<p><${NodeLink} name=${n.name} /> <${NodeState} node=${n} /></p>`) : html`<p>Waiting for the board to join…</p>`}
    </div>`;
}

export function Join({ nodes = [], back }) {
  useRecordsStyle();
  const tokens = useLoad('/tokens', [nodes.length]);
  const [{ token, error }, setAnswer] = useState({});
  const [outcome, report] = useOutcome();
  const creating = useRef(false);
  // The first click of a double click can be answered before the second one.
  const ignoreRepeatedClick = (event) => event.detail > 1 && event.preventDefault();
  const create = (event) => {
    event.preventDefault();
    if (creating.current) return;
    creating.current = true;
    call('POST', '/tokens', { role: new FormData(event.target).get('role'), once: true, ttl: '1h', description: 'created in the console' })
      .then((made) => setAnswer({ token: made }), (failure) => setAnswer({ error: failure }))
      .then(() => { creating.current = false; tokens.reload(); });
  };
  const revoke = ({ id }) => async () => {
    await call('DELETE', `/tokens/${encodeURIComponent(id)}`);
    if (id === token?.id) setAnswer({});
    report(`Token ${id} revoked.`);
    tokens.reload();
  };
  const columns = [
    { title: 'Token', cell: (t) => html`<span class="mono">${t.id}</span><small>${t.description}</small>` },
    { title: 'Admits', cell: (t) => (t.once ? `one ${t.role}` : `${t.role}s`) },
    creatorColumn,
    { title: 'Expires', class: 'tight', cell: (t) => html`<${Time} value=${t.expires_at} />` },
    actionsColumn((t) => html`
      <${ConfirmButton} label="Revoke" name="Revoke token ${t.id}" title="Revoke token ${t.id}?" danger run=${revoke(t)}
        effect="No further board can join with this token. Nodes that have joined are not affected." />`),
  ];
  return html`
    <${Page} title="Add a board" back=${back}>
      <form class="card stack" onSubmit=${create}>
        <p><${Words} text="If the board has Piccolo and Podman, it needs only a join command. Otherwise, run \`piccolo node add USER@BOARD\` on your laptop, which installs both over SSH." /></p>
        <div class="row">
          <${Select} label="Role" name="role" options=${[['sub', 'Sub: runs containers'], ['master', 'Master: also stores the cluster']]} />
          <button class="primary" onClick=${ignoreRepeatedClick}>Show the join command</button>
        </div>
      </form>
      <${Problem} error=${error} />
      ${token && html`<${Command} key=${token.id} token=${token} nodes=${nodes} />`}
      <${Section} title="Valid join tokens">
        ${outcome}
        <${Loaded} from=${tokens} rows=${tokens.data?.filter((t) => Date.parse(t.expires_at) > now() && !(t.once && t.used_by))}
          caption="Join tokens" columns=${columns} empty="No valid join tokens." />
      <//>
    <//>`;
}
