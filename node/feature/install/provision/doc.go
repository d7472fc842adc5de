// Package provision turns bare boards into nodes from another machine, using the user's ssh client.
//
// Run inspects every board (facts.go), decides without side effects what each needs or why it is refused (plan.go),
// prepares the boards in parallel (steps.go) and enrolls them, masters first (run.go). It stores no state on this
// machine. Progress is read from the boards, so a second run resumes where the first one stopped.
//
// A Batch offers the same steps one by one, for a restore (batch.go).
package provision
