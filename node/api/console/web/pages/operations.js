// Restores, moves, imports, replacements and manual runs.
import { call } from '../api.js';
import { useLoad } from '../state.js';
import { ConfirmButton, html, Note, Page, size, State, Time, useTick } from '../ui.js';
import { actionsColumn, Loaded, useRecordsStyle } from './records.js';

/**
 * @typedef {object} Operation
 * @property {string} id
 * @property {string} summary
 * @property {string} user
 * @property {'running' | 'done' | 'failed' | 'canceled'} state
 * @property {string} started_at
 * @property {boolean} [cancelable]
 * @property {{text: string, done?: number}} [progress]
 * @property {{detail: string, hint?: string}} [problem]
 */

const tones = { running: 'busy', done: 'ok', failed: 'bad', canceled: 'idle' };

/** @param {Operation} o */
const status = ({ state, progress, problem }) => html`
  <${State} value=${state} tone=${tones[state]} />
  <${Note} text=${progress?.done ? `${progress.text}: ${size(progress.done)}` : progress?.text ?? problem?.detail} />
  <${Note} text=${problem?.hint} />`;

export default function Operations() {
  useRecordsStyle();
  const operations = useLoad('/operations', [useTick(2000)]);
  /** @param {Operation} o */
  const cancel = (o) => o.cancelable && html`
    <${ConfirmButton} label="Stop" name="Stop ${o.summary}" title="Stop this operation?" danger
      effect="This cancels the operation: ${o.summary}. What it has already completed stays."
      run=${() => call('POST', `/operations/${o.id}/cancel`).then(operations.reload)} />`;
  /** @type {{title: string, cell: (o: Operation) => unknown}[]} */
  const columns = [
    { title: 'Operation', cell: (o) => html`${o.summary}<small class="mono">${o.id}</small>` },
    { title: 'Started', cell: (o) => html`<${Time} value=${o.started_at} /><${Note} text="by ${o.user}" />` },
    { title: 'State', cell: status },
    actionsColumn(cancel),
  ];
  return html`
    <${Page} title="Operations" lead="Restores, moves, imports, node replacements and manual runs, newest first.">
      <${Loaded} from=${operations} caption="Operations" columns=${columns} empty="No operations found." />
    <//>`;
}
