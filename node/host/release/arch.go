package release

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
)

// Arches lists the processors for which there are tarballs.
func Arches() []string { return []string{"amd64", "arm64", "armv7", "armv6"} }

// Arch names the tarball for a board, from what `uname -m` and `getconf LONG_BIT` say
// there (0 if unknown). Many a Raspberry Pi runs a 32-bit system on a 64-bit kernel.
func Arch(machine string, userlandBits int) (string, error) {
	switch machine = strings.TrimSpace(machine); machine {
	case "x86_64", "amd64":
		if userlandBits == 32 {
			return "", fmt.Errorf("there is no Piccolo for a 32-bit system on %s: install a 64-bit system", machine)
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
	return "", fmt.Errorf("there is no Piccolo for the processor %q: only for %s", machine, strings.Join(Arches(), ", "))
}

// OwnArch names the tarball that the running program would be in.
func OwnArch() string {
	if runtime.GOARCH != "arm" {
		return runtime.GOARCH
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "GOARM" && strings.HasPrefix(s.Value, "7") {
				return "armv7"
			}
		}
	}
	return "armv6"
}
