// Going on with another master. A cookie belongs to one host, so the page carries the
// session's short-lived ticket there, in the part of the address that is never sent.

import { keepProof } from './api.js';
import { hasInput } from './boot.js';

const probeEvery = 3000;

// otherMasters is empty behind `piccolo ui`, which finds another master by itself.
export const otherMasters = (session) => (location.protocol === 'https:' ? session.masters.filter((origin) => origin.startsWith('https://') && origin !== location.origin) : []);

export function moveTo(origin, { ticket }) {
  if (ticket) keepProof(null); // the session moves: signing out there must end it here, too
  location.replace(`${origin}/ui/${ticket ? `#${new URLSearchParams({ ticket, route: location.hash.slice(1) })}` : location.hash}`);
}

// ticketOfArrival takes the ticket out of the address and puts the route back.
export function ticketOfArrival() {
  if (!location.hash.startsWith('#ticket=')) return null;
  const arrival = new URLSearchParams(location.hash.slice(1));
  history.replaceState(null, '', `#${arrival.get('route') || '/'}`);
  return arrival.get('ticket');
}

// moveWhenPossible goes to the first other master that answers, until the function it
// returns is called. The first wait lets a master that only restarts come back.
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
