// Package readiness checks whether a board can join a cluster and run in it.
//
// Each check (memory, disk, Podman, memory cgroup, clock, ports and so on) produces a Result with a finding, a severity
// and a remedy. Checks do not modify the system. Fix applies the remedies that are safe and lists the rest.
//
// Checks run at three gates. Only GateJoin can reject a board. GateStart reports problems but never prevents a node
// from starting. GateRunning repeats the cheap checks while the node runs, and Conditions turns its reports into
// NotReady reasons, with hysteresis to prevent flapping.
//
// Access to Podman and the cluster network is injected through Options.
package readiness
