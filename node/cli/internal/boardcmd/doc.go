// Package boardcmd implements the commands that act on a machine, locally or over SSH: install, card, init, join,
// leave, check, upgrade, recover, backup and restore, and the daemon with its helper processes.
package boardcmd
