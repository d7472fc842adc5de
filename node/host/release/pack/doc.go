// Package pack writes the files of a release, for `make release` and for tests. The same
// input gives the same bytes. It is not linked into the program.
package pack
