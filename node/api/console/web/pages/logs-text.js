// Makes what a container wrote safe to read.

const MAX_LINE = 4000;

// visible leaves colours out and shows other control characters as signs, also those that would turn text around.
export function visible(text) {
  return text.replace(/\x1b\[[0-9;]*m|\r$/g, '')
    .replace(/[\x00-\x08\x0a-\x1f]/g, (c) => String.fromCharCode(0x2400 + c.charCodeAt(0)))
    .replace(/[\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g, (c) => `<U+${c.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}>`);
}

// clipped cuts a long line, around the place `at` where that would be cut off.
export function clipped(text, at) {
  if (text.length <= MAX_LINE) return text;
  const from = at > MAX_LINE - 200 ? at - 200 : 0;
  // Joining copies the part: a slice would keep the whole line in memory.
  const part = [...text.slice(from, from + MAX_LINE)].join('');
  return `${from ? '… ' : ''}${part} … (the line has ${text.length} characters)`;
}

// pattern finds a text as it was typed, in either case; split by it, a line has the matches at odd places.
export const pattern = (search) => (search ? new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&')})`, 'i') : null);
