package main

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/host/release"
)

// target is a system and a processor, as the names of tarballs have them.
type target struct{ system, arch string }

func (t target) String() string { return t.system + "-" + t.arch }

func thisMachine() target { return target{runtime.GOOS, release.OwnArch()} }

func allTargets() (all []target) {
	for _, arch := range release.Arches() {
		all = append(all, target{"linux", arch})
	}
	return append(all, target{"darwin", "arm64"}, target{"darwin", "amd64"})
}

// parseTargets reads ARCH: names between commas or blanks, and all targets if it has none.
func parseTargets(list string) (chosen []target, err error) {
	names := strings.Fields(strings.ReplaceAll(list, ",", " "))
	all := allTargets()
	if len(names) == 0 {
		return all, nil
	}
	for _, name := range names {
		i := slices.IndexFunc(all, func(t target) bool { return t.String() == name || t.String() == "linux-"+name })
		if i < 0 {
			return nil, fmt.Errorf("ARCH names %q: there are %s for boards, and darwin-arm64 and darwin-amd64 for a Mac", name, strings.Join(release.Arches(), ", "))
		}
		if !slices.Contains(chosen, all[i]) {
			chosen = append(chosen, all[i])
		}
	}
	if !slices.ContainsFunc(chosen, func(t target) bool { return t.system == "linux" }) {
		return nil, errors.New("ARCH names no processor of a board: add one, as in ARCH=arm64,darwin-arm64")
	}
	return chosen, nil
}

// env overrides those settings of the user's Go that would change the program.
func (t target) env() []string {
	env := []string{
		"GOFLAGS=-buildvcs=false -trimpath -gcflags=all=-dwarf=false", // as in the Makefile, to share its build cache
		"CGO_ENABLED=0", "GOWORK=off", "GOFIPS140=off", "GOAMD64=v1", "GOARM64=v8.0", "GOOS=" + t.system,
	}
	if version, ok := strings.CutPrefix(t.arch, "armv"); ok {
		return append(env, "GOARCH=arm", "GOARM="+version)
	}
	return append(env, "GOARCH="+t.arch)
}
