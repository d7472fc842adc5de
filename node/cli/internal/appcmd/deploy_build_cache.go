package appcmd

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology/lean"
)

var (
	// instruction matches a comment of a Dockerfile, or an instruction with its continuation lines.
	instruction = lean.Regexp(`(?m)^[ \t]*#.*|^(.*\\[ \t\r]*\n([ \t\r]*(#.*)?\n)*)*.*`)
	identifier  = lean.Regexp(`\w+`)
)

// withCacheKeys makes Podman's build cache depend on the values of the build arguments. Podman compares them only for
// RUN, and would reuse an ENV, LABEL or USER that has an earlier value. It does compare the names of the arguments, so
// the result has an inline Dockerfile that declares additional ones, which are named after hashes of the values.
func withCacheKeys(b compose.Build) compose.Build {
	if len(b.Args) == 0 || b.NoCache {
		return b
	}
	text := b.Inline
	isPreprocessed := strings.HasSuffix(b.Dockerfile, ".in")
	if filepath.IsAbs(b.Dockerfile) && !isPreprocessed {
		content, _ := os.ReadFile(b.Dockerfile) // the builder reports the error
		text = string(content)
	}
	if keyed := addCacheKeys(text, b.Args); keyed != text {
		b.Inline = keyed
	}
	return b
}

// addCacheKeys adds a key after each ARG instruction that depends on args. The steps before it stay cached.
func addCacheKeys(dockerfile string, args map[string]string) string {
	values := maps.Clone(args)
	return instruction.Compiled().ReplaceAllStringFunc(dockerfile, func(text string) string {
		fields := strings.Fields(text)
		if len(fields) == 0 || !strings.EqualFold(fields[0], "ARG") {
			return text
		}
		names := identifier.Compiled().FindAllString(text, -1)[1:]
		var used []byte
		for _, name := range names {
			if value, ok := values[name]; ok {
				used = fmt.Appendf(used, "%s=%q", name, value)
			}
		}
		if used == nil {
			return text
		}
		key := fmt.Sprintf("%.8x", sha256.Sum256(used))
		declared := names[0]
		values[declared] = cmp.Or(values[declared], key) // its default may be derived from another argument
		return text + "\nARG PICCOLO_CACHE_" + key + "=1"
	})
}

// ownIgnoreFile returns the ignore file that is named after a Dockerfile, or "". Podman cannot find it if it reads the
// Dockerfile from standard input.
func ownIgnoreFile(dockerfile string) string {
	if dockerfile == "" {
		return ""
	}
	for _, suffix := range []string{".dockerignore", ".containerignore"} {
		if _, err := os.Stat(dockerfile + suffix); err == nil {
			return dockerfile + suffix
		}
	}
	return ""
}
