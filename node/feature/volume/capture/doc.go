// Package capture records a state that a set of volumes once had, while their containers keep running for most of that
// time. It describes the state as a sequence of changes, and knows no archive format. DESIGN.md has the rules.
package capture
