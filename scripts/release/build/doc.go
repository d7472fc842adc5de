// Command build implements `make release`: it compiles Piccolo for each target, then packs and signs the tarballs. It needs
// only the go command, so it also works on macOS.
//
// It runs in the repository root. The Makefile passes the version, the commit time and the linker flags. ARCH, DIST,
// SIGNING_KEY and PUBLIC_KEYS come from the environment; see docs/dev/releasing.md.
package main
