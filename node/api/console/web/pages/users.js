// Users and keys. Those with the admin role are read-only here: only root on a master can change them.
import { call } from '../api.js';
import { may, now, useLoad } from '../state.js';
import { ConfirmButton, count, Field, html, Loading, Page, Section, State, Time, useState } from '../ui.js';
import { actionsColumn, creatorColumn, Loaded, Secret, Select, useOutcome, useRecordsStyle } from './records.js';

const roles = [
  ['viewer', 'Read-only access, except to logs and configs.'],
  ['operator', 'Can also read logs and configs, deploy, scale and restart. No access to the host.'],
  ['metrics', 'Can read metrics only.'],
];
const lifetimes = [['720h', 'In 30 days'], ['2160h', 'In 90 days'], ['', 'In a year'], ['0s', 'Never']];

const roleOf = ({ role, exec }) => role + (exec ? ' with exec' : '');
const appsOf = ({ apps }) => apps?.join(', ') || 'all';

const rightsColumns = [{ title: 'Role', class: 'word', cell: (x) => roleOf(x.rights) }, { title: 'Apps', class: 'word', cell: (x) => appsOf(x.rights) }];
const buttonsColumn = (buttons) => may('users:write') && actionsColumn((x) => (x.rights.role === 'admin' ? html`<small>requires root on a master</small>` : buttons(x)));
const pathOf = (user) => `/users/${encodeURIComponent(user.name)}`;

function RightsFields({ rights = { role: 'viewer' } }) {
  const [role, setRole] = useState(rights.role);
  return html`
    <fieldset class="choices">
      <legend>Role</legend>
      ${roles.map(([name, meaning]) => html`
        <div class="choice" key=${name}>
          <label><input type="radio" name="role" value=${name} checked=${name === role} onChange=${() => setRole(name)} aria-describedby="role-${name}" />${name}</label>
          <small id="role-${name}">${meaning}</small>
        </div>`)}
    </fieldset>
    ${role === 'operator' && html`<label><input type="checkbox" name="exec" defaultChecked=${!!rights.exec} />Can run commands in containers</label>`}
    <${Field} label="Apps" name="apps" defaultValue=${rights.apps?.join(', ') ?? ''} autocapitalize="none" autocomplete="off" hint="Comma-separated names. Leave empty for all apps." />`;
}

const rightsOf = (form) => ({ role: form.get('role'), exec: form.has('exec'), apps: [...new Set(form.get('apps').split(/[\s,]+/).filter(Boolean))].sort() });

const NameField = () => html`<${Field} label="Name" name="name" required autocapitalize="none" autocomplete="off" hint="Lowercase letters, digits and hyphens." />`;

function AddUser({ done }) {
  const run = async (form) => {
    const user = await call('POST', '/users', { name: form.get('name').trim(), rights: rightsOf(form) });
    done(`User ${user.name} created with role ${user.rights.role}. Set a password or create a key so they can sign in.`);
  };
  return html`
    <${ConfirmButton} label="Add a user" class="primary" run=${run} effect="The user can sign in once they have a password or a key.">
      <${NameField} /><${RightsFields} />
    <//>`;
}

function UserButtons({ user, keys, done }) {
  const { name } = user;
  const change = async (form) => {
    const { rights } = await call('PATCH', pathOf(user), { rights: rightsOf(form) });
    done(`User ${name} now has role ${roleOf(rights)}; apps: ${appsOf(rights)}.`);
  };
  const setPassword = async (form) => {
    if (form.get('password') !== form.get('again')) throw { detail: 'passwords do not match', hint: 'enter the same password in both fields' };
    await call('PATCH', pathOf(user), { password: form.get('password') });
    done(`Password of user ${name} updated.`);
  };
  const remove = async () => {
    await call('DELETE', pathOf(user));
    done(`User ${name} removed.`);
  };
  const own = keys?.filter((key) => key.of_user && key.name === name).length;
  return html`
    <div class="actions">
      <${ConfirmButton} label="Change" name="Change ${name}" title="Change the permissions of ${name}" run=${change}
        effect="This replaces all permissions of ${name}. The change applies immediately to the user's keys and sessions.">
        <${RightsFields} rights=${user.rights} />
      <//>
      <${ConfirmButton} label="Set password" name="Set password of ${name}" title="Set the password of ${name}" run=${setPassword}
        effect="${name} can sign in to the console with this password. Sessions started with the old password end.">
        <${Field} label="Password" name="password" type="password" required autocomplete="new-password" hint="At least 8 characters." />
        <${Field} label="Confirm password" name="again" type="password" required autocomplete="new-password" />
      <//>
      <${ConfirmButton} label="Remove" name="Remove ${name}" title="Remove ${name}?" danger run=${remove}
        effect="This removes ${name}${own ? ` and ${count(own, 'key')}` : ''}, and ends the user's sessions. This cannot be undone." />
    </div>`;
}

function Users({ users, keys, changed }) {
  const [outcome, report] = useOutcome();
  const done = (text) => { report(text); changed(); };
  const columns = [
    { title: 'Name', cell: (u) => u.name },
    ...rightsColumns,
    { title: 'Password', class: 'tight', cell: (u) => (u.has_password ? 'yes' : 'no') },
    { title: 'Added', class: 'tight', cell: (u) => html`<${Time} value=${u.created_at} />` },
    creatorColumn,
    buttonsColumn((u) => html`<${UserButtons} user=${u} keys=${keys.data} done=${done} />`),
  ];
  return html`
    <${Section} title="Users" actions=${may('users:write') && html`<${AddUser} done=${done} />`}>
      ${outcome}
      <${Loaded} from=${users} caption="Users" columns=${columns} empty="No users found." />
    <//>`;
}

function KeyFields({ users }) {
  const [user, setUser] = useState('');
  const owners = users.filter((u) => u.rights.role !== 'admin').map((u) => [u.name, `User ${u.name}`]);
  return html`
    <${Select} label="Owner" name="user" options=${[['', 'A program (with its own role)'], ...owners]} onChange=${(e) => setUser(e.target.value)}
      hint=${user && `The key has the permissions of ${user}, and is revoked when that user is removed.`} />
    ${!user && html`<${NameField} /><${RightsFields} />`}
    <div class="row">
      <${Field} label="Description" name="description" autocomplete="off" />
      <${Select} label="Expires" name="ttl" options=${lifetimes} initial="" />
    </div>`;
}

function NewKey({ made: { id, name, rights, expires_at: expires, token }, onHide }) {
  return html`
    <div class="stack">
      <p>Key ${id} for ${name}, role ${rights.role}, ${expires ? `valid until ${new Date(expires).toLocaleString()}` : 'never expires'}.${' '}
        <strong>The key is shown only once. Keep it secret.</strong></p>
      <${Secret} text=${token} noun="key"><button onClick=${onHide}>Hide the key</button><//>
    </div>`;
}

function expiryOf({ expires_at: expires }) {
  if (!expires) return 'never';
  return Date.parse(expires) < now() ? html`<${State} value="expired" tone="bad" />` : html`<${Time} value=${expires} />`;
}

function Keys({ keys, users }) {
  const { reload } = keys;
  const [outcome, report] = useOutcome();
  const create = async (form) => {
    const owner = form.get('user') ? { name: form.get('user') } : { name: form.get('name').trim(), rights: rightsOf(form) };
    const key = await call('POST', '/keys', { ...owner, ttl: form.get('ttl') || undefined, description: form.get('description') });
    report(html`<${NewKey} key=${key.id} made=${key} onHide=${() => report(`Key ${key.id} created. It cannot be shown again.`)} />`, 'warn');
    reload();
  };
  const remove = (key) => async () => {
    await call('DELETE', `/keys/${encodeURIComponent(key.id)}`);
    report(`Key ${key.id} removed.`);
    reload();
  };
  const columns = [
    { title: 'Name', cell: (k) => html`${k.name}${k.description && html`<small>${k.description}</small>`}` },
    { title: 'ID', class: 'tight', cell: (k) => html`<span class="mono">${k.id}</span>` },
    ...rightsColumns,
    { title: 'Expires', class: 'tight', cell: expiryOf },
    { title: 'Last used', class: 'tight', cell: (k) => (k.last_used ? html`<${Time} value=${k.last_used} /><small>${k.last_used_from}</small>` : 'never') },
    creatorColumn,
    buttonsColumn((k) => html`
      <${ConfirmButton} label="Remove" name="Remove key ${k.id}" title="Remove the key ${k.id} of ${k.name}?" danger run=${remove(k)}
        effect="This revokes the key immediately and ends its sessions. This cannot be undone." />`),
  ];
  const actions = may('users:write') && html`
    <${ConfirmButton} label="Create a key" run=${create} effect="Anyone who has the key has its permissions. The key is shown only once and is not stored.">
      <${KeyFields} users=${users.data ?? []} />
    <//>`;
  return html`
    <${Section} title="Keys" actions=${actions}>
      ${outcome}
      <${Loaded} from=${keys} caption="Keys" columns=${columns} empty="No keys found." />
    <//>`;
}

export default function UsersAndKeys() {
  const styled = useRecordsStyle();
  const users = useLoad('/users');
  const keys = useLoad('/keys');
  return html`
    <${Page} title="Users and keys" lead="Each user and key has a role. Only root on a master can create or change an admin.">
      ${styled ? html`
        <${Users} users=${users} keys=${keys} changed=${() => { users.reload(); keys.reload(); }} />
        <${Keys} keys=${keys} users=${users} />` : html`<${Loading} />`}
    <//>`;
}
