// Starts the console, and reloads the page if a file fails to load. Browsers abort requests when the network
// changes, and never fetch a failed module again. This module imports nothing, so index.html can retry it alone.

const maxReloads = 3;
const probeEvery = 1000;

/**
 * drafts keeps undeployed input across page changes and expired sessions. Each key names a user and a form. Files can
 * contain passwords, so drafts stay in memory, and the browser asks before a reload discards them.
 * @type {Map<string, object>}
 */
export const drafts = new Map();

/** @param {string} selector selects text areas */
const isEdited = (selector) => [...document.querySelectorAll(selector)].some((f) => f.value !== f.defaultValue);

// hasInput reports whether leaving the page would discard the user's input.
export const hasInput = () => drafts.size > 0 || !!document.querySelector('dialog[open]') || isEdited('textarea');

addEventListener('beforeunload', (event) => {
  if (drafts.size > 0 || isEdited('dialog[open] textarea')) event.preventDefault();
});

// reloadWhenPossible reloads the page once the node responds, and returns a function that cancels the reload.
// The reload count is stored in history.state, which survives reloads.
export function reloadWhenPossible() {
  const reloads = history.state?.reloads ?? 0;
  let stopped = reloads >= maxReloads;
  const probe = async () => {
    const answers = !stopped && await fetch(import.meta.url, { cache: 'no-store' }).then((response) => response.ok, () => false);
    if (stopped) return;
    if (!answers || hasInput()) return setTimeout(probe, probeEvery);
    history.replaceState({ ...history.state, reloads: reloads + 1 }, '');
    location.reload();
  };
  setTimeout(probe, probeEvery);
  return () => { stopped = true; };
}

// start runs the console. load imports the application.
export function start(load) {
  if (!getComputedStyle(document.documentElement).getPropertyValue('--bg')) reloadWhenPossible(); // style.css is missing
  load().catch((error) => {
    document.getElementById('starting').textContent = `Cannot load the console (${error.message}). Check your connection and the node. If the error persists, reload the page, or try a newer browser.`;
    reloadWhenPossible();
  });
}
