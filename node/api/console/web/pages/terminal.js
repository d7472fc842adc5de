// A terminal in a container, like `piccolo exec -it`.
import { mayEnter, useCluster } from '../state.js';
import { Field, html, imageName, link, Loading, Page, Problem, State, Table, useEffect, useRef, useState, useStyle } from '../ui.js';
import { connect, openScreen } from './terminal-screen.js';

// Keys missing from phone keyboards: label, name, and the sequence to send. Arrow keys list only the final letter.
const KEYS = [['Esc', null, '\x1b'], ['Tab', null, '\t'], ['Ctrl-C', null, '\x03'], ['Ctrl-D', null, '\x04'],
  ['←', 'Left', 'D'], ['↓', 'Down', 'B'], ['↑', 'Up', 'A'], ['→', 'Right', 'C']];
const READER = 'piccolo.terminal.screenReader';

// words splits a command at spaces outside quotes.
const words = (text) => (text.match(/(?:"[^"]*"|'[^']*'|\S)+/g) ?? []).map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, '$1$2'));

function Keys({ term }) {
  const press = (event, arrow, text) => {
    term.input(arrow ? `\x1b${term.modes.applicationCursorKeysMode ? 'O' : '['}${text}` : text);
    if (event.detail) term.focus(); // a tap, not the keyboard
  };
  return html`
    <div class="keys" role="group" aria-label="Keys to send">${KEYS.map(([label, arrow, text]) => html`
      <button class="small" aria-label=${arrow} onMouseDown=${(e) => e.preventDefault()} onClick=${(e) => press(e, arrow, text)}>${label}</button>`)}
    </div>`;
}

function problemOf({ error, broken, exit, typed }, container) {
  if (error) return error;
  if (broken) return { detail: `No connection to ${container}.`, hint: 'Check that the container is running and its node is Ready, then reconnect.' };
  // A shell also exits with 127 if the last command that the user typed was not found.
  return exit === 127 && !typed && { detail: 'The command was not found.', hint: 'Some images have no shell: try another command.' };
}

function Progress({ state: { open, started, exit, error, broken } }) {
  if (started) return html`<${State} value="Connected" />`;
  if (open) return html`<${State} value="Waiting for output" tone="busy" />`;
  if (exit !== undefined) return html`<${State} value="Exited with code ${exit}" tone=${exit ? 'warn' : 'idle'} />`;
  return html`<${State} value=${error || broken ? 'Disconnected' : 'Connecting'} tone=${error || broken ? 'bad' : 'busy'} />`;
}

function Session({ node, container, followed }) {
  const box = useRef();
  const [term, setTerm] = useState();
  const [text, setText] = useState('sh');
  // A link from another site must not start a command, even after the user signs in.
  const [command, setCommand] = useState(followed && navigator.userActivation?.hasBeenActive ? ['sh'] : null);
  const [state, setState] = useState({});
  const [reader, setReader] = useState(() => !!localStorage.getItem(READER));
  useEffect(() => {
    const screen = openScreen(box.current);
    setTerm(screen.term);
    return screen.close;
  }, []);
  useEffect(() => {
    if (!term || !command) return undefined;
    setState({});
    term.reset();
    return connect(term, { node, container, command }, (next) => {
      setState(next);
      if (next.started) return;
      if (next.open) term.focus();
      else if (document.activeElement === term.textarea) document.getElementById('connect').focus();
    });
  }, [term, command]);
  useEffect(() => {
    if (term) term.options.screenReaderMode = reader;
    if (reader) localStorage.setItem(READER, '1');
    else localStorage.removeItem(READER);
  }, [term, reader]);
  const submit = (event) => { event.preventDefault(); setCommand(words(text)); };
  return html`
    <form class="row" onSubmit=${submit}>
      <${Field} label="Command" name="command" required pattern=".*\\S.*" autocapitalize="off" value=${text} onInput=${(e) => setText(e.target.value)} />
      <button id="connect" class=${state.open ? '' : 'primary'}>${state.open ? 'Restart' : 'Connect'}</button>
    </form>
    <${Problem} error=${problemOf(state, container)} />
    <div class="stack">
      <div class="section-head">
        <div class="row terminal-state">
          <span role="status" id="terminal-status">${command ? html`<${Progress} state=${state} />` : html`<${State} value="Not connected" tone="idle" />`}</span>
          <label><input type="checkbox" name="reader" checked=${reader} onChange=${(e) => setReader(e.target.checked)} />Screen reader mode</label>
        </div>
        <${Keys} term=${term} />
      </div>
      <div class="screen"><div ref=${box} /></div>
      <p class="muted" id="terminal-help">Shift+Tab leaves the terminal. The audit log records who ran which program, but not what you type.</p>
    </div>`;
}

function Containers() {
  const { containers, synced } = useCluster();
  const rows = containers.filter((c) => c.state === 'running' && mayEnter(c.labels?.['io.piccolo.app']));
  return html`
    <${Page} title="Terminal" lead="Choose a container.">
      <${Table} caption="Containers" rows=${synced ? rows : undefined} empty="No running containers." columns=${[
        { title: 'Container', cell: (c) => html`<a href=${link('terminal', { node: c.node_name, container: c.name })}>${c.name}</a>` },
        { title: 'Node', cell: (c) => c.node_name },
        { title: 'Image', cell: (c) => imageName(c.image) },
      ]} />
    <//>`;
}

export default function TerminalPage({ query, followed }) {
  const styled = [useStyle('vendor/xterm.css'), useStyle('pages/terminal.css')].every(Boolean);
  const node = query.get('node'), container = query.get('container');
  const known = useCluster().containers.find((c) => [c.node, c.node_name].includes(node) && [c.id, c.name].includes(container));
  if (!node || !container) return html`<${Containers} />`;
  const app = known?.labels?.['io.piccolo.app'];
  return html`
    <${Page} title="Terminal" lead="${known?.name ?? container} on ${known?.node_name ?? node}" back=${app && { href: link('apps', app), label: app }}>
      ${styled ? html`<${Session} key="${node}/${container}" node=${node} container=${container} followed=${followed} />` : html`<${Loading} />`}
    <//>`;
}
