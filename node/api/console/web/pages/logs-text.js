// Sanitizes container output for display.

const MAX_LINE = 4000;

// visible strips color codes and shows other control characters, including bidirectional overrides, as symbols.
export function visible(text) {
  return text.replace(/\x1b\[[0-9;]*m|\r$/g, '')
    .replace(/[\x00-\x08\x0a-\x1f]/g, (c) => String.fromCharCode(0x2400 + c.charCodeAt(0)))
    .replace(/[\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g, (c) => `<U+${c.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}>`);
}

// clipped truncates a long line, keeping the text around index `at`.
export function clipped(text, at) {
  if (text.length <= MAX_LINE) return text;
  const from = at > MAX_LINE - 200 ? at - 200 : 0;
  // Joining copies the part: a slice would keep the whole line in memory.
  const part = [...text.slice(from, from + MAX_LINE)].join('');
  return `${from ? '… ' : ''}${part} … (the line has ${text.length} characters)`;
}

// pattern returns a case-insensitive regular expression for a literal. Splitting by it puts the matches at odd indexes.
export const pattern = (search) => (search ? new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&')})`, 'i') : null);

const timestamps = /(\d{4}[-/]\d\d[-/]\d\d[T ])?\d\d:\d\d:\d\d([.,]\d+)?|^\d{10}\b/g;

// folded keeps the last of the lines that differ only in their timestamps, and adds their number.
export function folded(lines) {
  const keys = lines.map((line) => line.replace(timestamps, ''));
  return lines.flatMap((line, i) => {
    if (keys.lastIndexOf(keys[i]) !== i || !line.trim()) return [];
    const times = keys.filter((key) => key === keys[i]).length;
    return times > 1 ? `${line} (${times} times)` : line;
  });
}
