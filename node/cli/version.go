package cli

import (
	"fmt"
	"io"
	"runtime"
	"strings"

	ucli "github.com/urfave/cli/v2"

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

func (a *app) versionCommand() command {
	return command{
		path: "version", usage: "print version information",
		examples: []string{"piccolo version", "piccolo version -o json"},
		local: func(c *ucli.Context) error {
			b := a.env.Build
			v := versionOutput{b.Version, b.Commit, b.Time, runtime.Version(), runtime.GOOS, runtime.GOARCH, b.Keys}
			return a.print(v, func(w io.Writer) {
				fmt.Fprintf(w, "piccolo %s %s/%s\n", v.Version, v.OS, v.Arch)
				if a.wide() {
					fmt.Fprintf(w, "commit %s, built %s, %s\n", orDash(v.Commit), orDash(v.BuildTime), v.Go)
				}
				if a.wide() && len(v.Keys) > 0 {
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
