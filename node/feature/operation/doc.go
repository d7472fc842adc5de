// Package operation stores long operations, such as a restore, and advances them on the leader. Each happens once,
// whatever restarts, and any client can watch or cancel it. DESIGN.md has the states and the invariants.
package operation
