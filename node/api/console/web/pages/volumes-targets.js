// Lists, adds and removes backup targets.
import { call } from '../api.js';
import { may, useCluster, useLoad } from '../state.js';
import { ConfirmButton, Field, html, Note, Section, useState, Words } from '../ui.js';
import { actionsColumn, filled, Loaded, named, Select, useOutcome, verbatim } from './records.js';

const kinds = [['directory', 'Directory on a node'], ['sftp', 'SFTP server'], ['s3', 'S3 bucket']];
const pathOf = (name) => `/backups/targets/${encodeURIComponent(name)}`;
const Text = (props) => html`<${Field} ...${verbatim} ...${props} />`;

function Fields() {
  const [kind, setKind] = useState('directory');
  const fields = {
    directory: html`
      <${Text} label="Directory" name="url" required pattern="/.*" placeholder="/mnt/usb" hint="Below /mnt, /media, /srv or /opt. Mount the disk first." />
      <${Select} label="Node" name="node" options=${named(useCluster().nodes)} />`,
    sftp: html`
      <${Text} label="URL" name="url" required pattern="sftp://.*" placeholder="sftp://backup@nas/srv/piccolo"
        hint="A path that begins with /~/ is relative to the user's home." />
      <${Text} label="Password" name="password" type="password" autocomplete="new-password" />
      <${Field} label="Or a private key"><textarea name="private_key" rows="2" ...${verbatim} /><//>
      <${Text} label="Host key" name="host_key" placeholder="SHA256:…" hint="Optional. By default, the key that the server presents now is trusted." />`,
    s3: html`
      <${Text} label="URL" name="url" required pattern="s3://.*" placeholder="s3://bucket/piccolo" />
      <div class="row"><${Text} label="Endpoint" name="endpoint" placeholder="Default: Amazon" /><${Text} label="Region" name="region" placeholder="us-east-1" /></div>
      <${Text} label="Access key" name="access_key" required />
      <${Text} label="Secret key" name="secret_key" required type="password" autocomplete="new-password" />`,
  };
  return html`
    <div class="row">
      <${Text} label="Name" name="name" required />
      <${Select} label="Type" options=${kinds} initial=${kind} onChange=${(e) => setKind(e.target.value)} />
    </div>
    <div class="stack" key=${kind}>${fields[kind]}</div>`;
}

export function Targets() {
  const targets = useLoad('/backups/targets');
  const [outcome, report] = useOutcome();
  const done = (lines, tone) => {
    report(lines.filter(Boolean).map((line) => html`<p><${Words} text=${line} /></p>`), tone);
    targets.reload();
  };
  const add = async (form) => {
    const { name, node, host_key, ...config } = filled([...form].map(([key, value]) => [key, ['name', 'password'].includes(key) ? value : value.trim()]));
    if (targets.data?.some((t) => t.name === name)) throw { detail: `backup target ${name} already exists`, hint: 'choose another name' };
    const added = await call('PUT', pathOf(name), { config, node, host_key });
    done([
      `Backup target ${name} added. To back up a volume, give it \`x-piccolo: {backup: ${name}}\` in its Compose file.`,
      'Restoring requires the recovery key, so keep a copy of it outside the cluster.',
      added.host_key && `The server's host key is ${added.host_key}.`, added.warning,
    ], added.warning && 'warn');
  };
  const write = may('backups:write');
  const columns = [
    { title: 'Name', cell: (t) => t.name },
    { title: 'Location', cell: (t) => html`<span class="mono">${t.url}</span><${Note} text=${t.endpoint ?? (t.node && `on ${t.node}`)} />` },
    write && actionsColumn(({ name }) => html`
      <${ConfirmButton} label="Remove" name="Remove target ${name}" title="Remove backup target ${name}?" danger effect="It receives no more backups. Those on it are kept."
        run=${() => call('DELETE', pathOf(name)).then(() => done([`Backup target ${name} removed.`]))} />`),
  ];
  const button = html`
    <${ConfirmButton} label="Add a target" title="Add a backup target" run=${add}
      effect="The directory or bucket must exist, and is tested first. It then receives the cluster's encrypted backups."><${Fields} /><//>`;
  return html`
    <${Section} title="Backup targets" actions=${write && button}>
      ${outcome}
      <${Loaded} from=${targets} caption="Backup targets" columns=${columns} empty="No backup targets found." />
    <//>`;
}
