// The data that outlasts an app.
import { useLoad } from '../state.js';
import { html, Loading, Problem } from '../ui.js';

/**
 * KeptData lists the volumes and bind mounts of an app, which its removal keeps.
 * @param {{app: string}} props
 */
export function KeptData({ app }) {
  const { data, error } = useLoad(`/volumes/copies?${new URLSearchParams({ app })}`);
  if (!data) return error ? html`<${Problem} error=${error} />` : html`<${Loading} />`;
  if (!data.length) return html`<p>The app has no volumes. Backups are kept.</p>`;
  const describe = (v) => [
    `${v.path ?? (v.app ? `${v.app}/${v.volume}` : v.name)} on ${v.node_name}`,
    v.target && `anonymous at ${v.target}`,
    v.old && 'old copy',
  ].filter(Boolean).join(', ');
  return html`
    <p>Backups are kept, and so are the files in these volumes, until you run <code>piccolo volume rm</code>:</p>
    <ul>${data.map((v) => html`<li>${describe(v)}</li>`)}</ul>`;
}
