// Package kernel runs several machines in one synctest bubble, below unchanged programs. It is the only code that depends on
// Go's internals, and compiles only through the script build, which applies go.patch to copies of the standard library.
//
// The patch adds hooks, and this package implements them:
//
//   - Time advances while goroutines wait for mutexes and descriptors. Before it does, the poller wakes those that can continue.
//   - A goroutine inherits its Process, which selects its address, its working directory and its private paths.
//   - TCP sockets are Unix sockets with abstract names, so they can be delayed and cut, and reach nothing else.
//   - Syncs take simulated time, the boot clock follows it, and calls that would change the real machine fail.
//   - Each host has a wall clock that can be stepped. Times have a monotonic reading, which a bubble otherwise omits.
//   - A child process is a function.
//   - Programs cannot change the settings of the garbage collector, which they share.
//
// A change of go.patch recompiles everything; a change of this package does not.
package kernel
