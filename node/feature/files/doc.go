// Package files gives containers their secrets and configs as files in memory, and
// keeps sealed copies of them on the node's disk (package sealedfiles).
package files
