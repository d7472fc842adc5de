// Package pack writes the files of a release, for `make release` and for tests. Its output is reproducible. The piccolo
// binary uses only Repack.
package pack
