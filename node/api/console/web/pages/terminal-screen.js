// An xterm.js screen, connected to a command in a container.
import { proof } from '../api.js';
import { Terminal } from '../vendor/xterm.js';
import { FitAddon } from '../vendor/xterm-fit.js';

// Browsers apply no backpressure to WebSockets, so unrendered output beyond this limit is dropped.
const MAX_BACKLOG = 4 << 20;
const MAX_FRAME = 16 << 10;

// allowStyles lets xterm.js apply styles under the content security policy, and returns an undo function. xterm.js creates
// <style> elements, which need the nonce, and sets 24-bit colors in style attributes, which must go through the CSSOM.
function allowStyles() {
  const nonce = document.querySelector('meta[name="style-nonce"]').content;
  function setAttribute(name, value) {
    if (name === 'style') this.style.cssText = value;
    else Element.prototype.setAttribute.call(this, name, value);
  }
  document.createElement = (tag, options) => {
    const element = Document.prototype.createElement.call(document, tag, options);
    if (tag === 'style') element.nonce = nonce;
    if (tag === 'span') element.setAttribute = setAttribute;
    return element;
  };
  return () => delete document.createElement;
}

// openScreen creates a terminal that fills parent and resizes with it.
export function openScreen(parent) {
  const restore = allowStyles();
  const term = new Terminal({
    fontFamily: 'ui-monospace, Menlo, Consolas, "DejaVu Sans Mono", monospace', fontSize: parent.clientWidth < 500 ? 12 : 14,
    scrollback: 2000, minimumContrastRatio: 4.5, theme: { background: '#11151c', foreground: '#e6e9ef' },
    linkHandler: { activate() {} }, // never open links from container output
  });
  const fit = new FitAddon();
  term.loadAddon(fit);
  term.open(parent);
  term.attachCustomKeyEventHandler((e) => !(e.key === 'Tab' && e.shiftKey)); // the browser moves the focus out
  term.textarea.setAttribute('aria-describedby', 'terminal-help');
  fit.fit();
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(parent);
  return { term, close() { observer.disconnect(); term.dispose(); restore(); } };
}

// connect runs a command in the terminal. It reports {open}, {open, started} at the first output, and then one of
// {exit, typed}, {error} or {broken}. typed means that the command got input. It returns a function that disconnects.
export function connect(term, { node, container, command }, report) {
  const query = new URLSearchParams([...command.map((word) => ['command', word]), ['rows', term.rows], ['cols', term.cols], ['proof', proof()]]);
  const path = `/api/v1/nodes/${encodeURIComponent(node)}/containers/${encodeURIComponent(container)}/terminal?${query}`;
  const socket = new WebSocket(location.origin.replace(/^http/, 'ws') + path);
  socket.binaryType = 'arraybuffer';
  let backlog = 0, dropping = false, end = { broken: true };
  let started = false, typed = false;
  const send = (data) => socket.readyState === WebSocket.OPEN && socket.send(data);
  const sendSize = () => send(JSON.stringify({ rows: term.rows, cols: term.cols }));
  const sendBytes = (bytes) => {
    typed ||= started;
    for (let at = 0; at < bytes.length; at += MAX_FRAME) send(bytes.subarray(at, at + MAX_FRAME));
  };
  const listeners = [
    term.onResize(sendSize),
    term.onData((text) => sendBytes(new TextEncoder().encode(text))),
    term.onBinary((text) => sendBytes(Uint8Array.from(text, (c) => c.charCodeAt(0)))),
  ];
  socket.onopen = () => { sendSize(); report({ open: true }); };
  socket.onclose = () => report({ ...end, typed });
  socket.onmessage = ({ data }) => {
    if (typeof data === 'string') {
      end = JSON.parse(data);
      return;
    }
    if (!started) report({ open: true, started: true });
    started = true;
    if (backlog < MAX_BACKLOG) {
      dropping = false;
      backlog += data.byteLength;
      term.write(new Uint8Array(data), () => { backlog -= data.byteLength; });
    } else if (!dropping) {
      dropping = true;
      term.write('\r\n[piccolo: output arrived too fast and was partly dropped]\r\n');
    }
  };
  return () => {
    socket.onopen = socket.onclose = socket.onmessage = null;
    listeners.forEach((listener) => listener.dispose());
    socket.close();
  };
}
