import { signIn, useLogin } from '../state.js';
import { Field, html, Problem, useEffect, useState } from '../ui.js';

const Password = () => html`
  <${Field} label="Name" name="name" required autocomplete="username" autocapitalize="none" spellcheck=${false} />
  <${Field} label="Password" name="password" type="password" required autocomplete="current-password" />`;

const Token = () => html`
  <${Field} label="API key" name="token" type="password" required autocomplete="off"
    hint=${html`From <code>piccolo key create</code>, or from <code>piccolo token create --admin</code> as root on a master.`} />`;

const Certificate = () => html`
  <details>
    <summary>Does the browser warn about the certificate?</summary>
    <div class="stack">
      <p>The cluster signs its own certificates. On a laptop, <code>piccolo ui</code> opens this page without a warning.</p>
      <p>On a phone, <a href="ca.crt" download="piccolo-ca.crt">download the cluster's CA certificate</a> on a network that you trust, and install it.
        The phone then trusts every certificate that the cluster signs.</p>
      <p><strong>Android:</strong> Settings, Security, Install a certificate, CA certificate.</p>
      <p><strong>iPhone:</strong> install the profile in Settings, then turn it on under General, About, Certificate Trust Settings.</p>
    </div>
  </details>`;

export default function SignIn() {
  const login = useLogin();
  const [byToken, setByToken] = useState(true);
  const [{ busy, error }, setProgress] = useState({});
  useEffect(() => { document.title = 'Sign in · Piccolo'; }, []);
  const submit = (event) => {
    event.preventDefault();
    if (busy) return;
    const { token, name, password } = Object.fromEntries(new FormData(event.target));
    setProgress({ busy: true });
    signIn(byToken ? { token: token.trim() } : { name: name.trim(), password }).catch((failure) => setProgress({ error: failure }));
  };
  const choice = (label, value) => html`
    <button type="button" aria-pressed=${String(byToken === value)} onClick=${() => { setByToken(value); setProgress({}); }}>${label}</button>`;
  return html`
    <img src="icon.svg" alt="" width="48" height="48" />
    <h1 tabindex="-1">Sign in to Piccolo</h1>
    ${!error && html`<${Problem} error=${login.error} />`}
    <form class="card stack" method="post" onSubmit=${submit}>
      <div class="segments" role="group" aria-label="Sign in with">${choice('With an API key', true)}${choice('With a password', false)}</div>
      <${byToken ? Token : Password} />
      <${Problem} error=${error} />
      <button type="submit" class="primary" aria-disabled=${busy ? 'true' : null}>${busy ? 'Signing in…' : 'Sign in'}</button>
    </form>
    <${Certificate} />`;
}
