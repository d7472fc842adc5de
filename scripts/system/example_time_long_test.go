//go:build lab && long

package system

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// TestExampleTime corrects the clock of an emulated board. All other boards share this machine's clock, so it sets no other.
func TestExampleTime(t *testing.T) {
	e := shipped(t, "time")
	crossCompile(t, "arm64")
	onHost(t, "../lab/card", "arm64")
	m := startWithSystemd(t, lab.Up(t, 1, lab.Options{Base: "trixie"}))
	w := e.login(m.cluster, m.master)
	w.run(fails(2, "battery clock"), "piccolo deploy")
	w.follow("CLOCK_NODE=board1 piccolo deploy")

	// To the service, a recorded time in the future is a clock that went back.
	w.run(ok(), `piccolo exec time/chrony -- sh -c 'date -d tomorrow +%s >/state/last'; piccolo app restart time --detach`)
	w.await("piccolo logs time 2>&1", "has already shown .*: set the clock")
	w.follow("piccolo app run time/chrony -- rm /state/last")
	w.await("piccolo exec time/chrony -- chronyc -n tracking", `Stratum +: 10`)

	t.Run("emulated board", func(t *testing.T) {
		c := m.with(t)
		w := e.login(c, c.Board(1))
		pi := c.Add(lab.Options{Base: "arm64"})
		pi.Clock(0)
		pi.Exec(append(m.joinCommand(), "--link", "wan")...)
		c.states(emulated, isReady, pi)
		pi.Exec("sync")
		pi.PowerCut()
		pi.Clock(-24 * time.Hour)
		pi.Start()
		w.await("piccolo alert ls", "ClockSkew.*"+pi.Name)

		pi.Exec("sh", "-ec", e.documented(t, `mkdir -p /etc/systemd/timesyncd.conf.d
printf '[Time]\nNTP=10.77.0.11\n' >/etc/systemd/timesyncd.conf.d/cluster.conf
systemctl enable systemd-timesyncd
systemctl restart systemd-timesyncd`))
		c.Eventually(emulated, "the clock is correct", func() error {
			seconds, err := strconv.ParseInt(strings.TrimSpace(pi.Exec("date", "+%s")), 10, 64)
			// An emulated clock falls behind while the board is busy.
			if off := time.Since(time.Unix(seconds, 0)); err == nil && off.Abs() > time.Minute {
				err = fmt.Errorf("it is %s behind", off)
			}
			return err
		})
		w.await("piccolo alert ls >alerts; grep -c ClockSkew alerts || true", `^0`)
		c.states(emulated, isReady, pi)
	})
}
