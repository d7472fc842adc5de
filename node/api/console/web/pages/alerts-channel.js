// Adds and removes notification channels.
import { call } from '../api.js';
import { ConfirmButton, Field, html, useState } from '../ui.js';
import { filled, Select, verbatim } from './records.js';

// types lists the fields of each channel type as [label, example, optional].
const chat = { secret: ['Webhook URL'] };
const types = {
  ntfy: { url: ['Topic URL', 'https://ntfy.example.org/topic'], secret: ['Token'], open: true },
  email: { url: ['Server', 'smtp://USER@HOST:587'], secret: ['Password'], from: ['From'], to: ['To', 'anna@example.org, ben@example.org'], open: true },
  webhook: { url: ['URL', 'https://example.org/hook'], secret: ['Token'], open: true },
  telegram: { secret: ['Bot token'], to: ['Chat ID'], url: ['Bot API server', 'Default: Telegram', true] },
  slack: chat,
  mattermost: chat,
  discord: chat,
  matrix: { url: ['Homeserver', 'https://matrix.example.org'], secret: ['Access token'], to: ['Room ID'] },
  gotify: { url: ['Server', 'https://gotify.example.org'], secret: ['Application token'] },
};

function Fields() {
  const [type, setType] = useState('ntfy');
  const { open, ...fields } = types[type];
  const secret = { type: 'password', autocomplete: 'new-password', required: !open, hint: `${open ? 'Optional. ' : ''}Stored as a secret.` };
  return html`
    <div class="row">
      <${Field} label="Name" name="name" required ...${verbatim} />
      <${Select} label="Type" name="type" options=${Object.keys(types).map((t) => [t, t])} initial=${type} onChange=${(e) => setType(e.target.value)} />
    </div>
    ${Object.entries(fields).map(([name, [label, example, optional]]) => html`
      <${Field} key=${type + name} label=${label} name=${name} placeholder=${example} required=${!optional} ...${verbatim} ...${name === 'secret' && secret} />`)}
    <${Field} label="CA" name="ca" hint="Optional. The name of the secret that holds the CA certificate of a private server." ...${verbatim} />`;
}

// storeSecret stores a credential under a new name, so that it replaces no other secret.
async function storeSecret(type, text) {
  const name = `alerts-${type}-${crypto.getRandomValues(new Uint32Array(1))[0].toString(36)}`;
  await call('PUT', `/secrets/${name}`, { content: btoa(String.fromCharCode(...new TextEncoder().encode(text))) });
  return name;
}

// save replaces the configuration. Its revision makes the masters refuse it after another user's change.
const save = (config) => call('PUT', '/alerting', config);

/**
 * inTermsOfForm replaces the path of an invalid field of the new channel with the label that the user sees.
 * @param {{detail: string, field?: string}} error
 * @param {number} index of the new channel
 * @param {string} type
 */
function inTermsOfForm(error, index, type) {
  const [, at, name] = /^channels\[(\d+)\]\.?(\w*)/.exec(error.field ?? '') ?? [];
  if (Number(at) !== index) return error;
  const label = { name: 'Name', ca: 'CA' }[name] ?? types[type][name]?.[0];
  return { ...error, detail: error.detail.replace(`${error.field}: `, label ? `${label}: ` : '') };
}

async function add(form) {
  const channel = filled([...form].map(([name, value]) => [name, value.trim()]));
  const { channels = [], routes, ...rest } = await call('GET', '/alerting');
  if (channels.some((c) => c.name === channel.name)) throw { detail: `channel ${channel.name} already exists`, hint: 'choose another name' };
  channel.to &&= channel.to.split(/\s*,\s*/).filter(Boolean);
  channel.secret &&= await storeSecret(channel.type, channel.secret);
  try {
    // If there are routes, a channel receives only what one of them sends to it.
    await save({ ...rest, channels: [...channels, channel], routes: routes && [...routes, { channels: [channel.name] }] });
  } catch (error) {
    if (channel.secret) await call('DELETE', `/secrets/${channel.secret}`).catch(() => {}); // refused if the channel was added after all
    throw inTermsOfForm(error, channels.length, channel.type);
  }
  return channel.name;
}

export const AddChannel = ({ done }) => html`
  <${ConfirmButton} label="Add a channel" effect="The channel receives all warnings and errors."
    run=${(form) => add(form).then((name) => done(`Channel ${name} added. Test it to check that notifications arrive.`))}><${Fields} /><//>`;

async function remove(name) {
  const config = await call('GET', '/alerting');
  const routes = config.routes?.map((r) => ({ ...r, channels: r.channels.filter((c) => c !== name) })).filter((r) => r.channels.length || r.escalate);
  const channels = config.channels?.filter((c) => c.name !== name);
  if (routes?.length === 0 && channels.length) {
    throw { detail: `all routes lead to ${name}, and without routes the other channels would receive every alert`, hint: 'change the routes with `piccolo alert apply`' };
  }
  await save({ ...config, channels, routes });
}

export const RemoveChannel = ({ channel: { name, secret }, done }) => html`
  <${ConfirmButton} label="Remove" name="Remove channel ${name}" title="Remove channel ${name}?" danger
    effect="It receives no more notifications.${secret ? ` Its secret ${secret} is kept.` : ''}" run=${() => remove(name).then(() => done(`Channel ${name} removed.`))} />`;
