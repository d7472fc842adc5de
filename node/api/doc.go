// Package api implements each Piccolo operation once: it authorizes, validates, performs and audits the request. The
// rpc and rest adapters only translate, and only this package decides how an error is shown to the user.
//
// It never imports the agent and master packages. It declares small interfaces for its dependencies, which the daemon
// wires up.
//
// # Elections and restarts
//
// One rule covers them, and an operation needs no code for it. The gate holds a request until this master is up to
// date, for as long as store.Member.WithTimeout allows. If it gives up, the error is NotStarted, and the client tries
// the next master. Once the handler of a change has been called, no error is NotStarted. If a change among the masters
// or a lost connection then ends the request, its error is an op.ErrInterrupted and says that the outcome is unknown.
// The client repeats such a request only if it is a read, or if the operation declares it Repeatable.
package api
