package release

import (
	"fmt"
	"runtime"
	"strings"

	"piccolo.io/piccolo/node/host/machine"
)

// Arches returns the architectures for which tarballs are built.
func Arches() []string { return []string{"amd64", "arm64", "armv7", "armv6"} }

// Arch returns a board's tarball architecture, given the output of `uname -m` and `getconf LONG_BIT` (0 if unknown).
// Many Raspberry Pis run a 32-bit userland on a 64-bit kernel.
func Arch(machine string, userlandBits int) (string, error) {
	switch machine = strings.TrimSpace(machine); machine {
	case "x86_64", "amd64":
		if userlandBits == 32 {
			return "", fmt.Errorf("32-bit systems are not supported on %s: install a 64-bit system", machine)
		}
		return "amd64", nil
	case "aarch64", "arm64":
		if userlandBits == 32 {
			return "armv7", nil
		}
		return "arm64", nil
	case "armv7l", "armv8l":
		return "armv7", nil
	case "armv6l":
		return "armv6", nil
	}
	return "", fmt.Errorf("unsupported architecture %q: must be one of %s", machine, strings.Join(Arches(), ", "))
}

// OwnArch returns the tarball architecture of the running binary.
func OwnArch() string {
	if runtime.GOARCH != "arm" {
		return runtime.GOARCH
	}
	if machine.ARMVariant() == "v7" {
		return "armv7"
	}
	return "armv6"
}
