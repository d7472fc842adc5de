// Package reboot reboots nodes one at a time, and shuts the whole cluster down.
//
// A reboot drains a node, reboots it, and waits until it and the apps are ready again. The state is a single record, so
// a new leader continues, as does a lone master after its own reboot. advance.go has the decisions, which are pure.
// schedule.go starts the reboots that the setting reboot asks for.
//
// A shutdown is another record, whose decisions are in shutdown_advance.go. See DESIGN.md.
package reboot
