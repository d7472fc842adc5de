// Command build is `make release`: it compiles Piccolo for each target, packs the tarballs
// and signs them. It needs only the go command, so it works on a Mac too.
//
// It runs in the root of the source. The Makefile gives it the version, the time of the
// commit and the flags of the build; ARCH, DIST, SIGNING_KEY and PUBLIC_KEYS come from the
// environment, and docs/dev/releasing.md explains them.
package main
