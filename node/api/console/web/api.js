// API requests. Failures throw {kind, detail, hint}, like the API's problem documents.

export const base = '/api/v1';

// Browsers also send the cookie to apps on other ports of this host, so it is valid only together with a proof
// that this page stores. `piccolo ui` passes its own proof in the URL.
const PROOF = 'piccolo-proof';
export const keepProof = (proof) => (proof ? localStorage.setItem(PROOF, proof) : localStorage.removeItem(PROOF));
export const proof = () => localStorage.getItem(PROOF) ?? '';
if (location.protocol === 'http:' && location.hash.startsWith('#proof=')) {
  keepProof(location.hash.slice('#proof='.length));
  history.replaceState(null, '', '#/');
}

// refusals emits "unauthenticated", with the problem document, whenever the API rejects the session.
export const refusals = new EventTarget();

const disconnected = (method) => ({
  kind: 'disconnected',
  detail: `${location.host} is not responding`,
  hint: method === 'GET'
    ? 'check your connection and the node; the page retries automatically'
    : 'the change may have been applied: check before you try again',
});

// A path cannot hold a name that is empty, "." or "..": the request would reach another route.
const unsendableName = /^[^?]*\/\.{0,2}(\/|\?|$)/;

// request is like call, but returns the response.
export async function request(method, path, body, signal) {
  if (unsendableName.test(path)) throw { detail: 'invalid name', hint: 'use lowercase letters, digits and hyphens' };
  const init = { method, signal, cache: 'no-store', body, headers: { 'Piccolo-Proof': proof() } };
  if (body !== undefined && !(body instanceof FormData)) {
    init.body = JSON.stringify(body);
    init.headers['Content-Type'] = method === 'PATCH' ? 'application/merge-patch+json' : 'application/json';
  }
  const response = await fetch(base + path, init).catch(() => { throw disconnected(method); });
  if (response.ok) return response;
  const problem = await response.json().catch(() => null);
  if (response.status === 401 && path !== '/console/session') refusals.dispatchEvent(new CustomEvent('unauthenticated', { detail: problem }));
  if (problem?.detail) throw problem;
  throw { ...disconnected(method), detail: `${location.host} responded with HTTP status ${response.status}` }; // a proxy's error page
}

// call sends JSON or FormData to a path under /api/v1 and returns the decoded response, or null if it is empty.
export async function call(method, path, body, signal) {
  const response = await request(method, path, body, signal);
  const text = await response.text().catch(() => { throw disconnected(method); });
  return text ? JSON.parse(text) : null;
}

// lines calls onLine with each object of a stream of JSON lines. It returns when the
// stream ends or the signal aborts it.
export async function lines(path, onLine, signal) {
  try {
    const reader = (await request('GET', path, undefined, signal)).body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ''; ;) {
      const { value, done } = await reader.read().catch(() => { throw disconnected('GET'); });
      const complete = (rest + (done ? '\n' : value)).split('\n');
      rest = complete.pop();
      for (const line of complete) if (line.trim()) onLine(JSON.parse(line));
      if (done) return;
    }
  } catch (error) {
    if (!signal?.aborted) throw error;
  }
}
