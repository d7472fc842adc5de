package clustercmd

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
	"sync"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/console"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
)

// UICommand returns `piccolo ui`.
func (a *Commands) UICommand() kit.Command {
	return kit.Command{
		Path:  "ui",
		Usage: "open the web console in this machine's browser",
		Help: "Serves the console of the cluster that you are logged in to on a local port, " +
			"with your permissions,\nuntil Ctrl-C. The browser needs no certificate or sign-in. " +
			"If a master fails, the console switches to another.",
		Examples: []string{"piccolo ui", "piccolo ui --port 8443 --no-browser"},
		Flags: []ucli.Flag{
			&ucli.UintFlag{Name: "port", Usage: "`PORT` to listen on at 127.0.0.1", DefaultText: "any free port"},
			&ucli.BoolFlag{Name: "no-browser", Usage: "print the URL without opening a browser"},
		},
		Run: func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			switch {
			case a.Settings["cluster"] != "":
				return api.Invalidf("--cluster cannot be used with piccolo ui").
					WithHint("run `piccolo login` with a master of that cluster")
			case c.Uint("port") > 65535:
				return api.Invalidf("flag --port: invalid port %d: the maximum is 65535", c.Uint("port"))
			}
			var session api.ConsoleSession
			if _, err := conn.Do(c.Context, http.MethodGet, console.SessionPath, nil, &session); kit.NotFound(err) {
				return api.NotFoundf("the piccolo version on this cluster has no web console").
					WithHint("run `piccolo upgrade` to install a newer version")
			} else if err != nil {
				return err
			}
			return a.serveConsole(c, conn, session)
		},
	}
}

// serveConsole serves the console until the command is interrupted.
func (a *Commands) serveConsole(c *ucli.Context, conn *client.HTTP, session api.ConsoleSession) error {
	l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(int(c.Uint("port"))))
	if err != nil {
		return api.Conflictf("cannot serve the console: %w", err).WithHint("omit --port to use a free port")
	}
	defer l.Close()
	loopback := console.NewLoopback(l.Addr().(*net.TCPAddr).AddrPort(), conn.Relay())
	err = a.Print(map[string]string{"url": loopback.URL()}, func(w io.Writer) {
		fmt.Fprintf(w, "Console for cluster %s, signed in as %s:\n\n  %s\n\n"+
			"Anyone with this URL has your permissions. Press Ctrl-C to stop.\n",
			display.Sanitize(session.Cluster), display.Sanitize(session.User), loopback.URL())
	})
	if err != nil {
		return err
	}
	removePage := func() {}
	if !c.Bool("no-browser") {
		home, _ := a.Env.Lookup("HOME")
		page, err := openBrowser(home, loopback.URL())
		removePage = sync.OnceFunc(func() { _ = os.Remove(page) })
		defer removePage()
		if err != nil {
			a.Notef("Cannot open a browser (%s). Open the URL manually.", display.Sanitize(err.Error()))
		}
	}
	server := &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == console.SessionPath { // the browser has followed the redirect
				removePage()
			}
			loopback.ServeHTTP(w, r)
		}),
		ReadHeaderTimeout: 10 * time.Second,
		BaseContext:       func(net.Listener) context.Context { return c.Context },
	}
	defer context.AfterFunc(c.Context, func() { _ = server.Close() })()
	serveErr := server.Serve(l)
	if c.Context.Err() == nil {
		return fmt.Errorf("cannot serve the console: %w", serveErr)
	}
	return nil
}

// openBrowser opens url through a private redirect file, because all local users can read a command line. The caller
// must remove the file.
//
// The file is in the home directory if possible. A browser from a snap, such as Ubuntu's Firefox, has its own /tmp, and
// cannot read hidden directories such as ~/.cache.
func openBrowser(home, url string) (page string, err error) {
	const pattern = "piccolo-ui-*.html"
	f, err := os.CreateTemp(home, pattern)
	if err != nil {
		f, err = os.CreateTemp("", pattern)
	}
	if err != nil {
		return "", err
	}
	defer f.Close()
	const redirect = `<!doctype html><title>Piccolo</title><meta http-equiv="refresh" content="0;url=%s">`
	if _, err := fmt.Fprintf(f, redirect, url); err != nil {
		return f.Name(), err
	}
	opener := exec.Command("xdg-open", f.Name())
	if runtime.GOOS == "darwin" {
		opener = exec.Command("open", f.Name())
	}
	if err := opener.Start(); err != nil {
		return f.Name(), err
	}
	go func() { _ = opener.Wait() }() // may run until the browser exits
	return f.Name(), nil
}
