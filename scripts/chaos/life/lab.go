package life

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// startLab creates a cluster of one master and subs, and logs in.
func (u *user) startLab() {
	c := u.Lab
	c.Systemd, c.DataMB = true, 8192
	require(harness, c.Boot(u.ctx, boardCount, "bridge", 0))
	u.active.Store(slices.Clone(c.Hosts))
	u.forge = must(startForge(u.ctx, c, u.dir))
	for _, board := range c.Hosts {
		u.prepare(board)
	}
	require(asExpected, c.Init(u.ctx))
	for _, board := range c.Hosts[1:] {
		require(asExpected, c.Join(u.ctx, board, topology.RoleSub))
	}
	u.fetchKeys()
}

func (w *world) boards() []*lab.Host { return w.active.Load().([]*lab.Host) }

func (w *world) host(name string) *lab.Host {
	boards := w.boards()
	return boards[slices.IndexFunc(boards, func(h *lab.Host) bool { return h.Name == name })]
}

// on runs a script on a board.
func (w *world) on(board *lab.Host, stdin, script string) string {
	return must(w.Lab.Run(w.ctx, strings.NewReader(stdin), "exec", board.Name, "--", "sh", "-ec", script))
}

// prepare makes a new board trust the forge.
func (u *user) prepare(board *lab.Host) {
	u.on(board, u.forge.certificate, `cat >/etc/ssl/certs/forge.pem
		systemctl is-system-running --wait || true
		mkdir -p /mnt/usb
		sync -f /etc`)
}

// labSite implements Site with real boards.
type labSite struct{ *world }

func (s labSite) Boards() (names []string) {
	for _, h := range s.boards() {
		names = append(names, h.Name)
	}
	return names
}

func (s labSite) Type(ctx context.Context, c Command) (string, int) {
	var out strings.Builder
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + s.Lab.SwitchNamespace(), s.Lab.Binary}, c.Args...)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = c.Dir, &out, &out
	cmd.Env = []string{"HOME=" + c.Home, "PATH=" + os.Getenv("PATH")}
	require(harness, cmd.Start())
	if c.Interrupt > 0 {
		defer time.AfterFunc(c.Interrupt, func() { _ = cmd.Process.Signal(os.Interrupt) }).Stop()
	}
	_ = cmd.Wait() // the caller judges the exit code
	return out.String(), cmd.ProcessState.ExitCode()
}

// Read asks the first board.
func (s labSite) Read(path string, answer any) error {
	conn, err := s.boards()[0].Client()
	if err == nil {
		_, err = conn.Do(s.ctx, http.MethodGet, path, nil, answer)
	}
	return err
}

// Ask goes through a random board.
func (s labSite) Ask(app string, port int, query string) (string, error) {
	off := s.off.Load()
	boards := slices.DeleteFunc(slices.Clone(s.boards()), func(h *lab.Host) bool { return h.Name == off })
	url := fmt.Sprintf("http://%s:%d/cgi-bin/app?%s", boards[rand.IntN(len(boards))].Address, port, query)
	req := must(http.NewRequestWithContext(s.ctx, http.MethodGet, url, nil))
	req.Host = app + ".example.org"
	resp, err := s.Lab.Web(5 * time.Second).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	answer, complete := strings.CutSuffix(string(body), "\nok")
	if err == nil && !complete {
		err = fmt.Errorf("%s: %s: %.200q", url, resp.Status, body)
	}
	return answer, err
}

func (s labSite) Rows(archive string) (string, error) {
	return shell(s.ctx, filepath.Dir(archive), fmt.Sprintf(`rm -rf old; mkdir old; tar -xf %s -C old
		if sqlite3 old/db .tables | grep -q t; then sqlite3 old/db 'select n from t'; fi; rm -r old %[1]s`, filepath.Base(archive)))
}

func (s labSite) Contents(board string) (string, error) {
	return s.on(s.host(board), "", `podman ps -a --format '{{.Names}}'; podman volume ls -q; find /var/lib/piccolo -path '*/disks/*' -size +1M`), nil
}

// ExpectReboot switches the board on again, because a lab board stays off after it shuts down.
func (s labSite) ExpectReboot(board string) (func() error, error) {
	isOff, err := s.ExpectPowerOff(board)
	return func() error {
		if err := isOff(); err != nil {
			return err
		}
		return s.Lab.Do(s.ctx, "start", board)
	}, err
}

func (s labSite) Stall(board string, seconds int) error {
	s.on(s.host(board), "", fmt.Sprintf("trap 'fsfreeze -u /.lab/data' EXIT; trap '' TERM; fsfreeze -f /.lab/data; sleep %d", seconds))
	return nil
}

// Fault first makes a change that the node must repair.
func (s labSite) Fault(random *rand.Rand, log func(string, ...any), forecast Forecaster) error {
	s.admin.changeBoard()
	return s.Options.Fault(s.ctx, random, s.boards(), log, forecast)
}

func (s labSite) Running(board string) ([]string, error) {
	format := fmt.Sprintf("{{index .Labels %q}}/{{index .Labels %q}}", workload.LabelApp, workload.LabelService)
	out, err := s.Lab.Run(s.ctx, strings.NewReader(""), "exec", board, "--", "podman", "ps", "--format", format)
	return strings.Fields(out), err
}

func (s labSite) CutPower(board string) (func() error, error) {
	return func() error { return s.Lab.Do(s.ctx, "start", board) }, s.Lab.Do(s.ctx, "power-cut", board)
}

func (s labSite) CutOff(board string) (func() error, error) {
	others := slices.DeleteFunc(s.Boards(), func(other string) bool { return other == board })
	return func() error { return s.Lab.Do(s.ctx, "heal") }, s.Lab.Do(s.ctx, "cut", board, strings.Join(others, ","))
}

func (s labSite) Leave(board string) error {
	return s.Lab.Do(s.ctx, "exec", board, "--", "piccolo", "leave", "--yes")
}

func (s labSite) Join(board string) (err error) {
	if s.Lab.Tokens, err = s.boards()[0].JoinTokens(s.ctx); err != nil {
		return err
	}
	return s.Lab.Join(s.ctx, s.host(board), topology.RoleSub)
}

func (s labSite) ReadData(board, place, file string) (string, error) {
	if !filepath.IsAbs(place) {
		place = filepath.Join("/var/lib/containers/storage/volumes", place, "_data")
	}
	const script = `for f in "$0/$1" "$0"/*/"$1"; do [ ! -e "$f" ] || cat "$f"; done`
	return s.Lab.Run(s.ctx, strings.NewReader(""), "exec", board, "--", "sh", "-c", script, place, file)
}
