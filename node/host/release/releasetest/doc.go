// Package releasetest writes signed releases for tests, without compiling: the real
// installer and units around any program.
package releasetest
