// Package containercmd implements the commands that observe or enter running containers: ps, top, health, logs, exec
// and app run.
package containercmd
