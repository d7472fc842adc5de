package lean

import "sync"

// Once returns a function that calls f the first time only. Like Regexp, it defers work that would otherwise slow down the
// start of every process.
func Once(f func()) func() { return sync.OnceFunc(f) }
