//go:build lab && long

package install

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const phoneAddress = "10.77.0.1:9099"

// TestTutorial follows docs/tutorial.md, except for building the release. The lab has no internet access, so Debian's
// PostgreSQL replaces the official image, and a local server replaces ntfy.sh.
func TestTutorial(t *testing.T) {
	t.Run("bookworm", func(t *testing.T) { newLaptopWith(t, 8192, "bookworm", "bookworm", "bookworm").followTutorial() })
	for _, base := range []string{"pios", "dietpi"} {
		t.Run(base, func(t *testing.T) {
			l := newLaptopWith(t, 8192, base, base, base)
			for _, b := range l.Boards() {
				makeBare(b)
			}
			l.followTutorial()
			if events := l.must("events", "--limit", "1000").Out; strings.Contains(events, "Repaired") {
				t.Error("the boards' own software has changed what Piccolo needs")
			}
			l.tutorialReader().enter("ssh "+login(l.Board(1))+" sudo piccolo check", "the system bus is listening")
			if base == "pios" {
				l.checkRaspberryPiOS()
			}
		})
	}
}

// checkRaspberryPiOS checks how Piccolo gets along with NetworkManager, Avahi and a volatile journal.
func (l *laptop) checkRaspberryPiOS() {
	for _, b := range l.Boards() { // at least one has not rebooted since install.sh reloaded NetworkManager
		devices := b.Exec("nmcli", "--terse", "device")
		if !strings.Contains(devices, "eth0:ethernet:connected:") || strings.Count(devices, ":unmanaged:") != strings.Count(devices, "\n")-2 { // all but eth0 and lo
			l.t.Errorf("NetworkManager on %s has:\n%s", b.Name, devices)
		}
	}
	nas := l.Board(3)
	hostKey := strings.Fields(nas.Exec("ssh-keygen", "-lf", "/etc/ssh/ssh_host_ed25519_key.pub"))[1]
	// Not as pi, whose .bashrc prints a greeting that breaks SFTP.
	l.must("backup", "target", "add", "nas", "sftp://root@"+nas.Name+".local/srv", "--credentials", "plain", "--host-key", hostKey)
}

func (l *laptop) followTutorial() {
	t := l.t
	page, pageErr := os.ReadFile("../../docs/tutorial.md")
	entrypoint, scriptErr := os.ReadFile("../../testdata/iot/db.sh")
	image, imageErr := exec.Command("../lab/images", "real").Output()
	if err := errors.Join(pageErr, scriptErr, imageErr); err != nil {
		t.Fatal(err)
	}
	command := fmt.Sprintf("command: [sh, -c, %q]", strings.ReplaceAll(string(entrypoint), "$", "$$"))
	text := strings.NewReplacer("10.0.0.", "10.77.0.", "https://ntfy.sh", "http://"+phoneAddress,
		"docker.io/library/postgres:17", "localhost/real:1\n    stop_signal: SIGINT\n    "+command).Replace(string(page))
	notified := l.phone()
	r := l.tutorialReader()
	var writer *lab.Board
	for _, b := range parseBlocks(text) {
		switch {
		case strings.Contains(b.prose, "## 2."):
			l.must("image", "push", strings.TrimSpace(string(image)))
		case strings.Contains(b.prose, "**Pull"):
			writer = l.Board(int(regexp.MustCompile(`Writer +pi(\d)`).FindStringSubmatch(r.lastOutput)[1][0] - '0'))
			writer.PowerCut()
		case strings.Contains(b.prose, "plug the board in"):
			l.Eventually(3*time.Minute, "the phone shows the alert", notified)
			writer.Start()
		}
		r.follow(b)
		if t.Failed() {
			t.FailNow()
		}
	}
	if writer == nil {
		t.Error("the tutorial has no power cut")
	}
}

// tutorialReader accepts any output that contains the page's lines, because the tutorial runs on several systems.
func (l *laptop) tutorialReader() *reader {
	containsLines := func(shown, output string) error {
		for part := range strings.SplitSeq(shown, "\n") {
			if !strings.Contains(output, part) {
				return fmt.Errorf("got %q, want it to contain %q", output, part)
			}
		}
		return nil
	}
	return &reader{laptop: l, compare: containsLines, settleTime: 3 * time.Minute}
}

// phone receives notifications. notified returns nil once one was about a lost node.
func (l *laptop) phone() (notified func() error) {
	listener, err := lab.ListenIn(l.SwitchNamespace(), phoneAddress)
	l.check(err)
	var lost atomic.Bool
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "is lost") {
			lost.Store(true)
		}
	})}
	go func() { _ = server.Serve(listener) }()
	l.t.Cleanup(func() { _ = server.Close() })
	return func() error {
		if !lost.Load() {
			return errors.New("no such notification")
		}
		return nil
	}
}
