package containercmd

import (
	"io"
	"os"
	"slices"

	ucli "github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"
)

// ShortRunFlag is the hidden flag that arrange adds when it turns `piccolo run` into `piccolo app run`.
const ShortRunFlag = "short-form"

// attachment reports whether a command gets the standard input and a terminal, and warns about input that it does not
// get.
func (a *Commands) attachment(c *ucli.Context) (stdin, tty bool) {
	switch {
	case c.IsSet("interactive") || c.Bool("tty"):
		return c.Bool("interactive"), c.Bool("tty")
	case !a.usesComposeDefaults(c):
		if MayHaveInput(a.Streams.In) {
			a.Notef("Warning: standard input is not passed to the command; " +
				"use -i to pass it, or -i=false to hide this warning")
		}
		return false, false
	case a.IsTerminal(a.Streams.In):
		declined := c.Bool("no-TTY") || c.IsSet("tty")
		tty = !declined && a.IsTerminal(a.Streams.Out) && a.IsTerminal(a.Streams.Err)
		return tty, tty
	}
	return redirected(a.Streams.In), false
}

// usesComposeDefaults reports whether exec or run has a form that format 4 introduced. Those read their input by
// default, as in Docker Compose. The older forms must not: in a `while read` loop, they would consume the rest of the
// script's list.
func (a *Commands) usesComposeDefaults(c *ucli.Context) bool {
	hasNewFlag := slices.ContainsFunc([]string{ShortRunFlag, "no-deps", "env-file", "profile"}, c.IsSet)
	omitsCommand := c.NArg() == 1 && !c.IsSet("entrypoint")
	service, inProject := a.Project.Services[c.Args().First()]
	usesAlias := inProject && service != c.Args().First() && !c.IsSet("node")
	return a.Project.Explicit || hasNewFlag || omitsCommand || usesAlias
}

// redirected reports whether in is a file or a pipe. Under nohup, it is a device that cannot be read.
func redirected(in io.Reader) bool {
	f, ok := in.(*os.File)
	if !ok {
		return in != nil
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&(os.ModeDevice|os.ModeDir) == 0
}

// MayHaveInput reports whether in is a file or pipe that is not known to be empty. It reads nothing.
func MayHaveInput(in io.Reader) bool {
	f, ok := in.(*os.File)
	if !ok || !redirected(f) {
		return false
	}
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
		return info.Size() > 0
	}
	// cron gives its jobs a closed, empty pipe, and would mail a warning.
	pipe := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	_, err := unix.Poll(pipe, 0)
	return err != nil || pipe[0].Revents != unix.POLLHUP
}
