// Package pack writes the files of a release, for `make release` and for tests. Its output is reproducible. It is not
// linked into the piccolo binary.
package pack
