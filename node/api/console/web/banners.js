// Banners about connection, quorum and clock problems, shown above every page.
import { useCluster, useConnection, useLogin, useSession } from './state.js';
import { html, span, Unattended, useLayoutEffect, useState } from './ui.js';
import { moveTo, moveWhenPossible, otherMasters } from './failover.js';

const farOff = 2 * 60 * 1000;

function Lost({ since }) {
  const session = useSession();
  const others = otherMasters(session);
  // The switch must be canceled as soon as the connection is back. useEffect would wait for a timer, which a hidden tab delays.
  useLayoutEffect(() => moveWhenPossible(session), [session]);
  const move = (origin) => (event) => { event.preventDefault(); moveTo(origin, session); };
  return html`
    <div class="notice bad" id="lost">
      <p><strong>No connection to ${location.host}.</strong> Showing data from ${new Date(since).toLocaleTimeString()}. Reconnecting…</p>
      ${others.length > 0 && html`<p>The page switches to another master if this browser trusts its certificate and you have no unsaved input. To switch now, choose a master:${others.map((origin, i) => html`${i ? ', ' : ' '}<a href="${origin}/ui/${location.hash}" onClick=${move(origin)}>${new URL(origin).host}</a>`)}</p>`}
    </div>`;
}

function Moved() {
  const { moved, session } = useLogin();
  const [seen, setSeen] = useState(false);
  return moved && !seen && html`
    <div class="notice busy section-head" id="moved">
      <p>The master that served this page stopped responding. <strong>You are now on ${session.node}.</strong></p>
      <button class="small" onClick=${() => setSeen(true)}>Dismiss</button>
    </div>`;
}

function Stale() {
  const { self } = useCluster().status ?? {};
  return html`
    <div class="notice warn" id="stale">
      <p><strong>${self?.store?.state === 'Away' ? 'This master is not using its store.' : 'The masters have no quorum.'}</strong>
        ${' '}Data from ${self?.name} may be out of date, and changes are not possible. Containers keep running.
        ${' '}See <a href="#/">the overview</a> for instructions.</p>
    </div>`;
}

const Clock = ({ skew }) => html`
  <div class="notice warn" id="clock">
    <p><strong>The cluster's clock is ${span(skew)} ${skew > 0 ? 'ahead of' : 'behind'} this device's.</strong>
      ${' '}The console uses the cluster's clock. To correct a node's clock, run <code>timedatectl set-ntp true</code></p>
  </div>`;

export function Banners() {
  const { lostSince, stale, skew } = useConnection();
  return html`
    <div class="banners" aria-live="polite">
      ${lostSince ? html`<${Lost} since=${lostSince} />` : stale && html`<${Stale} />`}
      <${Moved} />
      <${Unattended} />
      ${Math.abs(skew) > farOff && html`<${Clock} skew=${skew} />`}
    </div>`;
}
