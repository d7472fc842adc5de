// Package release reads the output of `make release`: one tarball per architecture, a manifest with their digests, and
// a minisign signature of the manifest. Package pack writes these files.
package release
