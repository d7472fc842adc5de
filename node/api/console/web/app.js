// The application shell: routing, navigation and connection banners.
import { render, useErrorBoundary } from './vendor/preact.js';
import { everyApp, may, signOut, start, useCluster, useLogin } from './state.js';
import { focusHeading, html, Loading, Page, Problem, useEffect, useRef, useState } from './ui.js';
import { Banners } from './banners.js';
import { reloadWhenPossible } from './boot.js';

const pages = [
  { name: 'overview', path: '', label: 'Overview', needs: 'nodes:read', icon: 'M3 12h4l3-7 4 14 3-7h4' },
  { name: 'apps', label: 'Apps', group: true, needs: 'apps:read', icon: 'm12 3 8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9' },
  { name: 'deploy', label: 'Deploy', needs: 'apps:write', icon: 'M12 16V4M7 9l5-5 5 5M4 16v4h16v-4' },
  { name: 'logs', label: 'Logs', needs: 'logs:read', icon: 'M4 6h16M4 12h16M4 18h10' },
  { name: 'volumes', label: 'Volumes', needs: 'apps:read', icon: 'M4 6c0-4 16-4 16 0s-16 4-16 0v12c0 4 16 4 16 0V6M4 12c0 4 16 4 16 0' },
  { name: 'secrets', label: 'Secrets, configs', needs: 'apps:read', icon: 'M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4' },
  { name: 'images', label: 'Images', needs: 'images:list', icon: 'm12 3 9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5' },
  { name: 'terminal', needs: 'containers:exec' },
  { name: 'topology', label: 'Topology', group: true, needs: 'topology:read', icon: 'M9 3h6v5H9zM3 16h6v5H3zM15 16h6v5h-6zM12 8v4M6 16v-4h12v4' },
  { name: 'nodes', label: 'Nodes', needs: 'nodes:read', icon: 'M6 6h12v12H6zM10 10h4v4h-4zM9 3v3M15 3v3M9 18v3M15 18v3M3 9h3M3 15h3M18 9h3M18 15h3' },
  { name: 'forecast', label: 'Forecast', needs: 'apps:read', icon: 'M3 12a9 9 0 0 1 18 0zM12 12v7a2 2 0 0 1-4 0' },
  { name: 'network', label: 'Network', needs: 'apps:read', on: everyApp, icon: 'M4 8h16l-4-4M20 16H4l4 4' },
  { name: 'upgrades', label: 'Upgrades', needs: 'upgrades:read', icon: 'm6 12 6-6 6 6M6 18l6-6 6 6' },
  { name: 'events', label: 'Events', group: true, needs: 'events:read', icon: 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 7v5l3 2' },
  { name: 'operations', label: 'Operations', needs: 'apps:read', icon: 'M4 12h14M13 6l6 6-6 6' },
  { name: 'alerts', label: 'Alerts', needs: 'nodes:read', icon: 'M4 17h16l-2-3v-4a6 6 0 0 0-12 0v4zM10 21h4' },
  { name: 'users', label: 'Users', needs: 'users:read', icon: 'M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8M4 21c1-7 15-7 16 0' },
  { name: 'audit', label: 'Audit', needs: 'audit:read', icon: 'm12 3 8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6zM9 12l2 2 4-4' },
];

function parseRoute(hash) {
  const [, path, id, query] = /^#?\/?([^/?]*)\/?([^?]*)\??(.*)$/s.exec(hash);
  const route = { page: pages.find((p) => (p.path ?? p.name) === path), query: new URLSearchParams(query) };
  try {
    return { ...route, id: decodeURIComponent(id) || undefined };
  } catch {
    return { ...route, id };
  }
}

// useRoute returns the current route. `followed` is true if the user navigated to it within the console.
function useRoute() {
  const [route, setRoute] = useState(() => parseRoute(location.hash));
  useEffect(() => {
    const update = (event) => setRoute({ ...parseRoute(location.hash), followed: !!event });
    addEventListener('hashchange', update);
    update();
    return () => removeEventListener('hashchange', update);
  }, []);
  return route;
}

// The first page keeps the browser's default focus.
let firstPage = true;

// Shown focuses the page heading, so that screen readers announce the new page.
function Shown({ children }) {
  useEffect(() => {
    if (!firstPage) {
      scrollTo(0, 0);
      if (!document.querySelector('main').contains(document.activeElement)) focusHeading();
    }
    firstPage = false;
  }, []);
  return children;
}

const Refusal = ({ title, error, children }) => html`<${Shown}><${Page} title=${title}><${Problem} error=${error} />${children}<//><//>`;

// Lazy loads a page's module on first use.
function Lazy({ name, ...props }) {
  const [{ View, failed }, setModule] = useState({});
  const [crash] = useErrorBoundary((error) => console.error(error));
  useEffect(() => {
    import(`./pages/${name}.js`).then((module) => setModule({ View: module.default }), (error) => setModule({ failed: error }));
  }, []);
  useEffect(() => failed && reloadWhenPossible(), [failed]);
  if (failed || crash) {
    const error = { detail: (failed ?? crash).message, hint: 'if the node is reachable and the error persists, reload the page' };
    return html`<${Refusal} title="Cannot display this page" error=${error}><p><button onClick=${() => location.reload()}>Reload</button></p><//>`;
  }
  return View ? html`<${Shown}><${View} ...${props} /><//>` : html`<${Loading} />`;
}

function Content({ route: { page, id, query, followed }, session }) {
  if (!page) return html`<${Refusal} title="Page not found" error=${{ detail: 'the console has no page at this address', hint: 'choose a page from the menu' }} />`;
  if (!may(page.needs, page.on)) {
    const hint = `the page requires ${page.needs}${page.on ? ' for all apps' : ''}: ask an administrator, or sign in as another user`;
    return html`<${Refusal} title="Access denied" error=${{ detail: `the role ${session.role} cannot access this page`, hint }} />`;
  }
  return html`<${Lazy} name=${page.name} id=${id} query=${query} followed=${followed} />`;
}

function Sidebar({ route, session }) {
  const { alerts, topology } = useCluster();
  const [open, setOpen] = useState(false);
  const menu = useRef();
  useEffect(() => setOpen(false), [route]);
  const closeOnEscape = (event) => {
    if (event.key !== 'Escape' || !open) return;
    setOpen(false);
    menu.current.focus();
  };
  return html`
    <header class="sidebar ${open ? 'open' : ''}" onKeyDown=${closeOnEscape}>
      <a class="brand" href="#/"><img src="icon.svg" alt="" width="32" height="32" /><span><strong>Piccolo</strong> <small>${topology?.name ?? session.cluster}</small></span></a>
      <button class="menu" ref=${menu} aria-expanded=${String(open)} aria-controls="pages" onClick=${() => setOpen(!open)}>Menu</button>
      <nav id="pages" aria-label="Pages">
        <ul>${pages.filter((p) => p.label && may(p.needs, p.on)).map((p) => html`
          <li key=${p.name} class=${p.group && 'group'}><a href="#/${p.path ?? p.name}" aria-current=${p === route.page ? 'page' : null} onClick=${() => setOpen(false)}>
            <svg viewBox="0 0 24 24" aria-hidden="true"><path d=${p.icon} /></svg>${p.label}
            ${p.name === 'alerts' && alerts.length > 0 && html` <span class="count">${alerts.length}</span>`}
          </a></li>`)}
        </ul>
      </nav>
      <div class="account">
        <p><strong>${session.user}</strong> <small>${session.role} · on ${session.node}</small></p>
        <button class="small" onClick=${signOut}>Sign out</button>
      </div>
    </header>`;
}

// `piccolo ui` has no sign-in: its URL contains the key, which also protects the console's files.
const behindCommand = location.protocol === 'http:' && ['127.0.0.1', 'localhost'].includes(location.hostname);

const SignedOut = ({ error }) => html`
  <${Refusal} title="Signed out" error=${error}><p>To reconnect, open the URL printed by <code>piccolo ui</code>.</p><//>`;

function App() {
  const { checked, session, error: ended } = useLogin();
  const route = useRoute();
  if (!checked) return html`<main class="alone"><${Loading} /></main>`;
  if (!session) return html`<main class="alone">${behindCommand ? html`<${SignedOut} error=${ended} />` : html`<${Lazy} name="signin" />`}</main>`;
  return html`
    <div class="shell">
      <a class="skip" href="#main" onClick=${(event) => { event.preventDefault(); focusHeading(); }}>Skip to content</a>
      <${Sidebar} route=${route} session=${session} />
      <main id="main">
        <${Banners} />
        <${Content} key="${route.page?.name}/${route.id}" route=${route} session=${session} />
      </main>
    </div>`;
}

start();
render(html`<${App} />`, document.getElementById('app'));
document.getElementById('starting').remove();
