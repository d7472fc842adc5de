//go:build lab && long

package system

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// TestBridgeExample publishes 1,000 messages in each direction while the link is down, and restarts both brokers meanwhile.
func TestBridgeExample(t *testing.T) {
	e := shipped(t, "bridge")
	c := &children{cluster: start(t, lab.Up(t, 2, lab.Options{}), 1)}
	c.hq, c.farm = c.Board(1), c.Board(2)
	c.adopt(c.farm, "farm", "piccolo")
	e.login(c.cluster, c.hq).follow(`for secret in bridge-key mqtt-password; do
  openssl rand -hex 32 >~/$secret
  piccolo secret create $secret <~/$secret
  piccolo --cluster farm secret create $secret <~/$secret
done
piccolo deploy
HUB=10.77.0.11 SITE=farm piccolo --cluster farm deploy`)

	// client runs one of Mosquitto's clients in the broker's container.
	client := func(b *lab.Board, stdin, command string) lab.Output {
		return b.DoWith(stdin, "piccolo", "exec", "-i", "bridge/broker", "--", "sh", "-c", command+` -u mqtt -P "$(cat /run/secrets/mqtt-password)" -q 2`)
	}
	link := func(want string) {
		t.Helper()
		for _, b := range c.Boards() {
			c.Eventually(exampleTime, "links/farm is "+want+" on "+b.Name, func() error {
				if out := client(b, "", "mosquitto_sub -t links/farm -C 1 -W 5"); out.Out != want+"\n" {
					return fmt.Errorf("%+v", out)
				}
				return nil
			})
		}
	}
	directions := []struct {
		from, to       *lab.Board
		sent, received string
	}{{c.farm, c.hq, "up/count", "up/farm/count"}, {c.hq, c.farm, "down/farm/count", "down/count"}}
	var messages strings.Builder
	for i := range 1000 {
		fmt.Fprintln(&messages, i)
	}

	link("1")
	c.Cut(c.hq, c.farm)
	for _, d := range directions { // the brokers have not noticed the outage yet
		subscribed, published := client(d.to, "", "mosquitto_sub -c -i reader -E -t "+d.received), client(d.from, messages.String(), "mosquitto_pub -l -t "+d.sent)
		if subscribed.Code != 0 || published.Code != 0 {
			t.Fatalf("subscriber = %+v, publisher = %+v, want exit code 0 from both", subscribed, published)
		}
	}
	link("0")
	for _, b := range c.Boards() {
		c.piccolo(b, ok(), "app restart bridge")
	}
	c.Heal()
	link("1")
	for _, d := range directions {
		if out := client(d.to, "", "mosquitto_sub -c -i reader -C 1000 -W 120 -t "+d.received); out.Out != messages.String() {
			t.Errorf("%s: %d messages arrived, or their order is wrong: %s\n%s", d.received, strings.Count(out.Out, "\n"), out.Err, tail(out.Out, 5))
		}
	}
}
