// Package setup has what is done once to a machine, without a daemon: it makes a cluster ([Init]),
// joins one ([Join]), brings one back from a backup ([Restore]), or clears a node ([Reset]).
package setup
