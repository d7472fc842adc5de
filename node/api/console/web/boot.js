// Starts the console, and loads it again if one of its files did not arrive. A browser drops
// its requests when its network changes, and never asks for a failed module a second time.

const maxReloads = 3;
const probeEvery = 1000;

// hasInput says whether leaving the page would lose what somebody has typed.
export const hasInput = () => !!document.querySelector('dialog[open]') || [...document.querySelectorAll('textarea')].some((field) => field.value);

// reloadWhenPossible reloads the page once its board answers, unless the function it returns
// is called first. The count is in the history, which outlives the reload.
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

if (!getComputedStyle(document.documentElement).getPropertyValue('--bg')) reloadWhenPossible(); // style.css is missing
import('./app.js').catch((error) => {
  document.getElementById('starting').textContent = `The console could not be loaded (${error.message}). Check your connection and the board. If this text stays, reload the page, or try a newer browser.`;
  reloadWhenPossible();
});
