// Package release is where Piccolo's releases are made and tried: the program build,
// which is `make release`, the installer install.sh, and the configuration template.
//
// Its Go code is tests only. Those behind the build tag "lab" make a real release and
// install it on boards with systemd; those behind "long" reproduce it, make it for a Mac,
// and run the ARM programs under qemu-user. The others need neither root nor Podman.
package release
