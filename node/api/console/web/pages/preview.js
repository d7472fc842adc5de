// Shows in a dialog what its request would do.
import { call } from '../api.js';
import { html, Problem, useEffect, useState } from '../ui.js';

// A request that changes as the user types is sent only after this many milliseconds.
const DELAY = 200;

/**
 * Preview posts a request as a dry run, and renders the answer or the refusal.
 * @param {object} props
 * @param {string} props.path the path that the dialog posts to, without a query
 * @param {object} props.body the body that the dialog posts
 * @param {string | number} props.version changes whenever the answer may change
 * @param {(answer: object) => unknown} props.show
 */
export function Preview({ path, body, version, show }) {
  const request = JSON.stringify([path, body, version]);
  const [result, setResult] = useState({});
  useEffect(() => {
    const abort = new AbortController();
    const finish = (outcome) => abort.signal.aborted || setResult({ request, ...outcome });
    const send = () => call('POST', `${path}?dry_run=1`, body, abort.signal)
      .then((answer) => finish({ answer }), (error) => finish({ error }));
    const timer = setTimeout(send, DELAY);
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [request]);
  const { answer, error } = result.request === request ? result : {};
  return html`
    <div class="stack" aria-live="polite">
      <${Problem} error=${error} />
      ${answer && show(answer)}
      ${!answer && !error && html`<p class="muted" aria-busy="true">Computing the plan…</p>`}
    </div>`;
}
