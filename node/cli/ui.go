package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/console"
	"piccolo.io/piccolo/node/api/deploy"
)

func (a *app) uiCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ui", Usage: "open the web console in this machine's browser",
		Description: "Serves the console of the cluster of `piccolo login` on a port of this machine, with the rights of that login,\n" +
			"until Ctrl-C. The browser needs no certificate and no sign-in. When a master fails, it goes on with another.\n\n" +
			examples("piccolo ui", "piccolo ui --port 8443 --no-browser"),
		Flags: []ucli.Flag{
			&ucli.UintFlag{Name: "port", Usage: "`PORT` at 127.0.0.1", DefaultText: "a free one"},
			&ucli.BoolFlag{Name: "no-browser", Usage: "only print the address"},
		},
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			switch {
			case a.settings["cluster"] != "":
				return api.Invalidf("--cluster does not go with piccolo ui").WithHint("`piccolo login` to a master of that cluster")
			case c.Uint("port") > 65535:
				return api.Invalidf("flag --port: %d is not a port", c.Uint("port"))
			}
			var session api.ConsoleSession
			if _, err := conn.Do(c.Context, http.MethodGet, console.SessionPath, nil, &session); err != nil && classify(err).Kind == api.KindNotFound {
				return api.NotFoundf("this cluster's piccolo has no console").WithHint("`piccolo upgrade` brings a newer one")
			} else if err != nil {
				return err
			}
			return a.serveConsole(c, conn, session)
		}),
	}
}

// serveConsole returns when the command is interrupted.
func (a *app) serveConsole(c *ucli.Context, conn *client.HTTP, session api.ConsoleSession) error {
	l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(int(c.Uint("port"))))
	if err != nil {
		return api.Conflictf("serve the console: %w", err).WithHint("leave --port out to get a free one")
	}
	defer l.Close()
	loopback := console.NewLoopback(l.Addr().(*net.TCPAddr).AddrPort(), conn.Relay())
	err = a.print(map[string]string{"url": loopback.URL()}, func(w io.Writer) {
		fmt.Fprintf(w, "The console of %s, as %s, is at\n\n  %s\n\nWhoever has this address has your rights. Ctrl-C ends it.\n", plain(session.Cluster), plain(session.User), loopback.URL())
	})
	if err != nil {
		return err
	}
	if !c.Bool("no-browser") {
		page, err := openBrowser(loopback.URL())
		defer os.Remove(page)
		if err != nil {
			a.say("No browser was opened (%s): open the address yourself.", plain(err.Error()))
		}
	}
	server := &http.Server{Handler: loopback, ReadHeaderTimeout: 10 * time.Second, BaseContext: func(net.Listener) context.Context { return c.Context }}
	defer context.AfterFunc(c.Context, func() { _ = server.Close() })()
	if err := server.Serve(l); c.Context.Err() == nil {
		return fmt.Errorf("serve the console: %w", err)
	}
	return nil
}

// openBrowser shows url by way of a file that only this user reads, since everybody sees a command line. The caller
// removes the file.
func openBrowser(url string) (page string, err error) {
	f, err := os.CreateTemp("", "piccolo-ui-*.html")
	if err != nil {
		return "", err
	}
	defer f.Close()
	if _, err := fmt.Fprintf(f, `<!doctype html><title>Piccolo</title><meta http-equiv="refresh" content="0;url=%s">`, url); err != nil {
		return f.Name(), err
	}
	opener := exec.Command("xdg-open", f.Name())
	if runtime.GOOS == "darwin" {
		opener = exec.Command("open", f.Name())
	}
	if err := opener.Start(); err != nil {
		return f.Name(), err
	}
	go func() { _ = opener.Wait() }() // it may stay as long as the browser
	return f.Name(), nil
}

// readUploadCommand is for daemonOptions' ReadUpload alone.
func (a *app) readUploadCommand() *ucli.Command {
	return &ucli.Command{
		Name: "read-upload", Usage: "read Compose files that the console has uploaded (the daemon starts it)", Hidden: true,
		Description: "Reads from the daemon where the files are, and answers with their app.\n\n" + examples("piccolo read-upload"),
		Action:      func(c *ucli.Context) error { return deploy.Main(c.Context, a.streams.In, a.streams.Out) },
	}
}
