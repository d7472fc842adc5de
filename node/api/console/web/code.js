// A text editor with line numbers, which highlights YAML. The library is loaded when the first editor is shown.
import { reloadWhenPossible } from './boot.js';
import { Field, html, Loading, useEffect, useLayoutEffect, useRef, useState, useStyle } from './ui.js';

function keepIndent(_, [start], value) {
  const [indent] = /^ */.exec(value.slice(0, start).split('\n').pop());
  return document.execCommand('insertText', false, `\n${indent}`); // unlike setRangeText, this can be undone
}

// mark highlights the lines of the findings and shows the first one. It returns a function that removes the marks.
function mark({ lines, container, textarea, value }, findings) {
  const marked = findings.filter((f) => f.line > 0 && lines[f.line]);
  if (!marked.length) return undefined;
  const rows = marked.map((f) => lines[f.line]);
  rows.forEach((row, i) => { row.dataset.error ??= marked[i].message; });
  const end = value.split('\n', marked[0].line).join('\n').length;
  textarea.setSelectionRange(end, end);
  textarea.ariaInvalid = 'true';
  container.scrollTo(0, rows[0].offsetTop - container.clientHeight / 2);
  return () => {
    textarea.ariaInvalid = null;
    rows.forEach((row) => delete row.dataset.error);
  };
}

function Editor(props) {
  const { library, value, saved = '', placeholder = '', language = 'yaml', findings } = props;
  const [box, editor, latest] = [useRef(), useRef(), useRef()];
  latest.current = props;
  useLayoutEffect(() => {
    const made = library.createEditor(box.current, { language, value });
    made.keyCommandMap.Enter = keepIndent;
    delete made.keyCommandMap.Escape; // it would lose the focus
    made.textarea.placeholder = placeholder;
    made.textarea.addEventListener('input', () => latest.current.onEdit(made.value));
    editor.current = made;
  }, []);
  useLayoutEffect(() => {
    editor.current.setOptions({ value });
    if (editor.current.textarea.defaultValue !== saved) editor.current.textarea.defaultValue = saved;
  }, [value, saved]);
  useLayoutEffect(() => mark(editor.current, findings ?? []), [findings]);
  return html`<div class="code" ref=${box} />`;
}

// Code is a labeled editor. It calls onEdit(text). saved is the text that leaving the page would not lose, and findings
// come from the API's problem document.
export function Code({ label, hint, ...props }) {
  const [library, setLibrary] = useState();
  useEffect(() => { import('./vendor/prism-code-editor.js').then(setLibrary, reloadWhenPossible); }, []);
  const styled = [useStyle('vendor/prism-code-editor.css'), useStyle('code.css')].every(Boolean);
  if (!library || !styled) return html`<${Loading} />`;
  return html`<${Field} label=${label} hint=${hint}><${Editor} library=${library} ...${props} /><//>`;
}
