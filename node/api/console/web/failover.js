// Failover to another master. Cookies are per host, so the page passes a short-lived session
// ticket in the URL fragment, which browsers never send to a server.

import { keepProof } from './api.js';
import { hasInput } from './boot.js';

const probeEvery = 3000;

// otherMasters returns the origins to fail over to. It is empty under `piccolo ui`, which handles failover itself.
export const otherMasters = (session) => (location.protocol === 'https:' ? session.masters.filter((origin) => origin.startsWith('https://') && origin !== location.origin) : []);

export function moveTo(origin, { ticket }) {
  if (ticket) keepProof(null); // so that signing out on the new master leaves no session here
  location.replace(`${origin}/ui/${ticket ? `#${new URLSearchParams({ ticket, route: location.hash.slice(1) })}` : location.hash}`);
}

// ticketOfArrival removes the ticket from the URL, restores the route and returns the ticket.
export function ticketOfArrival() {
  if (!location.hash.startsWith('#ticket=')) return null;
  const arrival = new URLSearchParams(location.hash.slice(1));
  history.replaceState(null, '', `#${arrival.get('route') || '/'}`);
  return arrival.get('ticket');
}

// moveWhenPossible switches to the first other master that responds, and returns a function that cancels
// the switch. The initial delay gives a restarting master time to come back.
export function moveWhenPossible(session) {
  let stopped = false;
  const answers = (origin) => fetch(`${origin}/healthz`, { mode: 'no-cors', cache: 'no-store', signal: AbortSignal.timeout(probeEvery) }).then(() => origin);
  const timer = setInterval(async () => {
    const origin = await Promise.any(otherMasters(session).map(answers)).catch(() => null);
    if (!origin || stopped || hasInput()) return;
    stopped = true;
    moveTo(origin, session);
  }, probeEvery);
  return () => { stopped = true; clearInterval(timer); };
}
