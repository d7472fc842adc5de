// Package release reads what `make release` writes: a tarball for each processor, the
// manifest that names them with their digests, and the manifest's signature in
// minisign's format. Package pack writes them.
package release
