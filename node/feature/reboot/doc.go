// Package reboot reboots nodes one at a time: it drains a node, reboots it, and waits until it and the apps are ready
// again. The state is a single record, so a new leader continues, as does a lone master after its own reboot.
// advance.go has the decisions, which are pure. schedule.go starts the reboots that the setting reboot asks for.
package reboot
