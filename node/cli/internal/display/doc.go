// Package display formats text, times and sizes for a terminal, encodes JSON and YAML, and redraws a screen. Text
// that comes from a server passes through Sanitize before it is printed.
package display
