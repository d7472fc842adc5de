package clustercmd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/console"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/pki"
)

// CACommands returns the commands below `piccolo ca`.
func (a *Commands) CACommands() []kit.Command {
	return []kit.Command{{
		Path:     "ca",
		Usage:    "get the cluster's certificate authority",
		Examples: []string{"piccolo ca save"},
	}, {
		Path:  "ca save",
		Args:  "[FILE]",
		Usage: "save the certificate with which browsers and curl trust the cluster",
		Help: "FILE is ca.crt by default, or - for standard output. Import it only on your own devices:\n" +
			"anyone who has a master's SD card can impersonate any website to them.",
		Examples: []string{"piccolo ca save", "piccolo ca save ~/home-ca.crt"},
		Run:      a.saveCA,
	}}
}

func (a *Commands) saveCA(c *ucli.Context, conn *client.HTTP, args []string) error {
	if a.Settings["cluster"] != "" {
		return api.Invalidf("--cluster cannot be used with piccolo ca save").
			WithHint("run `piccolo login` with a master of that cluster")
	}
	// The connection is verified with the fingerprint in the token, so this is the cluster's own certificate.
	var certificate []byte
	_, err := conn.Do(c.Context, http.MethodGet, console.Path+pki.CACrtFile, nil, &certificate)
	if err != nil && !a.Remote && !kit.NotListening(err) {
		return api.Unavailablef("this node does not offer the CA's certificate: %w", err).
			WithHint("run the command on a master, or after `piccolo login`")
	} else if err != nil {
		return err
	}
	file := pki.CACrtFile
	if len(args) > 0 && args[0] != "" {
		file = args[0]
	}
	if file == "-" {
		_, err := a.Streams.Out.Write(certificate)
		return err
	}
	if err := writeNew(file, certificate); err != nil {
		return err
	}
	return a.Print(map[string]string{"file": file}, func(w io.Writer) {
		fmt.Fprintf(w, "Saved the certificate of the cluster's CA in %s.\n", file)
		fmt.Fprintln(w, "Import it only on your own devices: they then trust every certificate that the cluster signs.")
	})
}

// writeNew writes a file, unless one with other content exists.
func writeNew(file string, content []byte) error {
	old, err := os.ReadFile(file)
	if err == nil && len(old) > 0 && !bytes.Equal(old, content) {
		return api.Conflictf("%s already exists, and has other content", file).
			WithHint("name another file, as in `piccolo ca save piccolo-ca.crt`")
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = os.WriteFile(file, content, 0o644)
	}
	if err != nil {
		return api.Invalidf("cannot save the certificate: %w", err).WithHint("name a file that you may write")
	}
	return nil
}
