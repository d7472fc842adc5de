package reboot

import (
	"os"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/topology/lean"
)

// kernelFile matches the version and the flavor in names such as vmlinuz-6.1.0-rpi7-rpi-v8,
// vmlinuz-6.12.25+rpt-rpi-2712 and vmlinuz-6.12.43+deb13-arm64.
var kernelFile = lean.Regexp(`^vmlinuz-([0-9.]+(?:(?:-|-rpi|\+deb)[0-9.]+)*)(.*)$`)

// newerKernel returns the latest release in dir with the flavor of the running one. It returns "" if that is the
// running release, or if dir lacks the running kernel.
func newerKernel(dir, release string) string {
	latest, flavor := parseKernel("vmlinuz-" + release)
	files, _ := os.ReadDir(dir) // a system container has no kernels
	installed := false
	newer := ""
	for _, f := range files {
		version, other := parseKernel(f.Name())
		installed = installed || f.Name() == "vmlinuz-"+release
		if other == flavor && slices.Compare(version, latest) > 0 {
			latest = version
			newer = strings.TrimPrefix(f.Name(), "vmlinuz-")
		}
	}
	if !installed {
		return ""
	}
	return newer
}

func parseKernel(file string) (version []int, flavor string) {
	m := kernelFile.FindStringSubmatch(file)
	if m == nil {
		return nil, ""
	}
	for digits := range strings.FieldsFuncSeq(m[1], func(r rune) bool { return r < '0' || r > '9' }) {
		n, _ := strconv.Atoi(digits) // saturates
		version = append(version, n)
	}
	return version, strings.TrimPrefix(m[2], "+rpt")
}
