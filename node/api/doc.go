// Package api implements each Piccolo operation once: it authorizes, validates, performs and audits the request. The
// rpc and rest adapters only translate, and only this package decides how an error is shown to the user.
//
// It never imports the agent and master packages. It declares small interfaces for its dependencies, which the daemon
// wires up.
package api
