// The session and the live cluster state, shared by all pages.
import { useEffect, useLayoutEffect, useRef, useState } from './vendor/preact.js';
import { base, call, refusals, keepProof, proof } from './api.js';
import { ticketOfArrival } from './failover.js';

// EventSource does not expose the stream's heartbeats, so only polling detects an unresponsive master.
const pollEvery = 5000;
const retryEvery = 2000;
const requestTimeout = 6000;
// A failover ticket is valid for three minutes, and hidden tabs run timers only once a minute.
const renewEvery = 30000;
const maxEvents = 200;

export function store(value) {
  const listeners = new Set();
  return {
    get: () => value,
    set(next) {
      value = next;
      listeners.forEach((listener) => listener(value));
    },
    use() {
      const [, redraw] = useState(value);
      useLayoutEffect(() => {
        listeners.add(redraw);
        redraw(value);
        return () => listeners.delete(redraw);
      }, []);
      return value;
    },
  };
}

const empty = { synced: false, topology: null, status: null, nodes: [], containers: [], apps: [], instances: [], alerts: [], events: [] };
const cluster = store(empty);
const login = store({ checked: false, session: null, moved: false, error: null });
const connection = store({ lostSince: null, stale: false, skew: 0 });

// useCluster returns {synced, topology, status, nodes, containers, apps, instances, alerts, events}.
// The lists hold API objects, sorted by name; events are those received on the stream,
// newest first; status is the result of GET /status, or null.
export const useCluster = cluster.use;
// useSession returns the result of GET /console/session.
export const useSession = () => login.use().session;
export const useLogin = login.use;
// useConnection returns {lostSince, stale, skew}. stale means that the masters have no quorum.
export const useConnection = connection.use;

// now returns the cluster's time in milliseconds, regardless of this device's clock.
export const now = () => Date.now() + connection.get().skew;

// everyApp is the argument to may for an action that users limited to some apps do not have.
export const everyApp = '*';

// may reports whether the session allows an action such as "apps:write", optionally on one app.
export function may(action, app) {
  const { session } = login.get();
  return !!session?.actions.includes(action) && (!app || !session.apps?.length || session.apps.includes(app));
}

// isIdle reports whether an instance has no reason to run: it has finished, was stopped, or waits for a rule.
export const isIdle = (instance) => instance.completed || instance.halted || instance.state === 'Idle';

// mayEnter reports whether the session may open a terminal in a container of app. Containers without an app require admin.
export const mayEnter = (app) => may('containers:exec', app) && (login.get().session.role === 'admin' || cluster.get().apps.some((a) => a.name === app));

function setConnection(change) {
  const old = connection.get();
  if (Object.keys(change).some((key) => change[key] !== old[key])) connection.set({ ...old, ...change });
}

function setClock(time) {
  const skew = Date.parse(time) - Date.now();
  if (Math.abs(skew - connection.get().skew) > 2000) setConnection({ skew });
}

// useLoad fetches path, and refetches when deps change or the connection recovers. Without
// quorum it requests stale data. A null path loads nothing.
export function useLoad(path, deps = []) {
  const [result, setResult] = useState({});
  const [round, setRound] = useState(0);
  const { lostSince, stale } = connection.use();
  const tried = useRef();
  useEffect(() => {
    if (!path || (lostSince && tried.current === path)) return undefined;
    tried.current = path;
    const abort = new AbortController();
    const url = stale ? `${path}${path.includes('?') ? '&' : '?'}stale=1` : path;
    call('GET', url, undefined, abort.signal).then(
      (data) => abort.signal.aborted || setResult({ path, data }),
      (error) => abort.signal.aborted || setResult((old) => ({ path, error, data: old.path === path ? old.data : undefined })),
    );
    return () => abort.abort();
  }, [path, round, stale, !lostSince, ...deps]);
  const { data, error } = result.path === path ? result : {};
  return { data, error, reload: () => setRound((n) => n + 1) };
}

const lists = { node: 'nodes', container: 'containers', app: 'apps', instance: 'instances', alert: 'alerts' };
const kindNeeds = { topology: 'topology:read', node: 'nodes:read', alert: 'nodes:read', container: 'containers:read', app: 'apps:read', instance: 'apps:read', event: 'events:read' };
export const byName = (a, b) => (a.name ?? a.id).localeCompare(b.name ?? b.id, 'en', { numeric: true });

// watch updates the cluster state from the event stream. The old state stays visible until a new
// snapshot is complete, and a burst of changes is rendered once.
function watch(kinds, onChange, onBreak) {
  const source = new EventSource(`${base}/watch?kinds=${kinds}&proof=${proof()}`);
  const objects = Object.fromEntries(kinds.map((kind) => [kind, new Map()]));
  const changed = new Set();
  let synced = false;
  let timer;
  const publish = () => {
    timer = null;
    const next = { ...cluster.get(), synced };
    for (const kind of changed) {
      const all = [...objects[kind].values()];
      if (kind === 'topology') next.topology = all[0] ?? null;
      else if (kind === 'event') next.events = all.reverse();
      else next[lists[kind]] = all.sort(byName);
    }
    changed.clear();
    cluster.set(next);
    onChange();
  };
  const apply = ({ data, lastEventId }) => {
    const { type, kind, key, object } = JSON.parse(data);
    if (type === 'put') objects[kind].set(kind === 'event' ? `${lastEventId} ${key}` : key, object);
    if (type === 'delete') objects[kind].delete(key);
    if (kind === 'event' && objects.event.size > maxEvents) objects.event.delete(objects.event.keys().next().value);
    if (type === 'reset') kinds.forEach((each) => { objects[each].clear(); changed.add(each); });
    if (kind) changed.add(kind);
    synced ||= type === 'synced';
    if (synced) timer ??= setTimeout(publish, type === 'synced' ? 0 : 150);
  };
  for (const name of ['stream', ...kinds]) source.addEventListener(name, apply);
  source.onerror = onBreak;
  return () => { source.close(); clearTimeout(timer); };
}

const get = (path) => call('GET', path, undefined, AbortSignal.timeout(requestTimeout));
const mastersChanged = (status) => status.cluster.master_nodes.length !== login.get().session?.masters.length;

// follow keeps the stream open and polls the status. It returns a function that stops both.
function follow() {
  const kinds = Object.keys(kindNeeds).filter((kind) => may(kindNeeds[kind]));
  let closeStream, timer, due, polling, stopped;
  let heard = now();
  let renewed = Date.now();
  const pollIn = (delay) => {
    if (stopped || (timer && due <= performance.now() + delay)) return;
    clearTimeout(timer);
    due = performance.now() + delay;
    timer = setTimeout(poll, delay);
  };
  const dropStream = () => { closeStream?.(); closeStream = null; };
  const openStream = () => {
    if (kinds.length) closeStream ??= watch(kinds, () => pollIn(1000), () => { dropStream(); pollIn(1000); });
  };
  async function poll() {
    timer = null;
    if (polling) return;
    polling = true;
    try {
      const status = may('nodes:read') ? await get('/status?stale=1') : null;
      const renew = !status || !closeStream || Math.abs(Date.now() - renewed) > renewEvery || mastersChanged(status);
      const session = renew ? await get('/console/session') : null;
      if (stopped) return;
      if (session) {
        renewed = Date.now();
        login.set({ ...login.get(), session });
      }
      setClock(session?.now ?? status.self.now);
      cluster.set({ ...cluster.get(), status });
      heard = now();
      setConnection({ lostSince: null, stale: (status?.self.store?.state ?? 'Serving') !== 'Serving' });
      openStream();
    } catch (error) {
      if (stopped) return;
      if (error.kind === 'unauthenticated') return endSession(error);
      dropStream();
      setConnection({ lostSince: heard });
    } finally {
      polling = false;
      pollIn(connection.get().lostSince ? retryEvery : pollEvery);
    }
  }
  openStream();
  poll();
  return () => { stopped = true; clearTimeout(timer); dropStream(); };
}

let stopFollowing;

function endSession(error) {
  stopFollowing?.();
  login.set({ checked: true, session: null, error });
  cluster.set(empty);
  setConnection({ lostSince: null, stale: false });
}

async function beginSession(moved) {
  const session = await call('GET', '/console/session', undefined, AbortSignal.timeout(3 * requestTimeout));
  stopFollowing?.();
  setClock(session.now);
  login.set({ checked: true, session, moved, error: null });
  stopFollowing = follow();
}

// start resumes the browser's session or, if there is none, redeems a failover ticket.
// This order prevents a link from replacing the user's session.
export function start() {
  const ticket = ticketOfArrival();
  refusals.addEventListener('unauthenticated', ({ detail }) => login.get().session && endSession(detail));
  const attempt = () => login.get().session || beginSession(!!ticket)
    .catch((error) => (ticket ? signIn({ ticket }) : Promise.reject(error)))
    .catch((error) => {
      if (login.get().session) return; // the user signed in meanwhile
      // Errors about a rejected session start with "the session" (console.Ended). Having no session is not an error.
      endSession(error.kind === 'unauthenticated' && !error.detail.startsWith('the session') ? null : error);
      if (error.kind === 'disconnected') setTimeout(attempt, retryEvery);
    });
  attempt();
}

// signIn accepts {token}, {ticket} or {name, password}.
export async function signIn(credential) {
  keepProof((await call('POST', '/console/session', credential)).proof);
  await beginSession(!!credential.ticket).catch((error) => {
    if (error.kind !== 'unauthenticated') throw error;
    throw { detail: 'the browser did not store the session cookie', hint: `allow cookies for ${location.host}, and check this device's clock` };
  });
}

// signOut always ends the session in this browser. The sign-in page shows if the masters could not end it too.
export async function signOut() {
  const unconfirmed = (failure) => ({
    detail: `this browser is signed out, but the session may not have ended: ${failure.detail}`,
    hint: 'to end a copy of the session too, change the password or remove the key',
  });
  const error = await call('DELETE', '/console/session', undefined, AbortSignal.timeout(3 * requestTimeout))
    .catch((failure) => (failure.detail.startsWith('the session') ? failure : unconfirmed(failure)));
  keepProof(null);
  endSession(error);
}
