// Package provision makes nodes of bare boards, from another machine and through the user's own ssh.
//
// Run inspects every board first (facts.go), decides without side effects what each one needs or why it is refused
// (plan.go), prepares the boards side by side (steps.go) and enrols them, masters first (run.go). It keeps no state on
// this machine: what is done is read from the boards, so that a second run goes on where the first one stopped.
package provision
