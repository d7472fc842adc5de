// Package release contains the installer install.sh, the configuration template, and tests for both. The command in
// ./build implements `make release`.
//
// Tests tagged "lab" build a release and install it on boards with systemd. Tests tagged "long" also reproduce it,
// build it for macOS, and run the ARM binaries under qemu-user. The test tagged "lint" type-checks other platforms.
package release
