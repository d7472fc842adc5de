package boardcmd

import (
	"fmt"
	"io"
	"runtime"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/host/release"
)

// versionOutput is the output of `piccolo version -o json`.
type versionOutput struct {
	Version   string `json:"version"`
	Commit    string `json:"commit"`
	BuildTime string `json:"build_time"`
	Go        string `json:"go"`
	OS        string `json:"os"`
	Arch      string `json:"arch"`
	// Keys are the public keys that the binary trusts to sign releases.
	Keys []string `json:"keys,omitempty"`
}

// VersionCommand returns `piccolo version`.
func (a *Commands) VersionCommand() kit.Command {
	return kit.Command{
		Path:     "version",
		Usage:    "print version information",
		Examples: []string{"piccolo version", "piccolo version -o json"},
		Local: func(c *ucli.Context) error {
			b := a.Env.Build
			v := versionOutput{b.Version, b.Commit, b.Time, runtime.Version(), runtime.GOOS, runtime.GOARCH, b.Keys}
			return a.Print(v, func(w io.Writer) {
				fmt.Fprintf(w, "piccolo %s %s/%s\n", v.Version, v.OS, v.Arch)
				if a.Wide() {
					fmt.Fprintf(w, "commit %s, built %s, %s\n",
						display.OrDash(v.Commit), display.OrDash(v.BuildTime), v.Go)
				}
				if a.Wide() && len(v.Keys) > 0 {
					var ids []string
					for _, key := range v.Keys {
						ids = append(ids, release.KeyID(key))
					}
					fmt.Fprintf(w, "trusts releases signed by %s\n", strings.Join(ids, ", "))
				}
			})
		},
	}
}
