//go:build lab && long

package system

import (
	"strings"
	"testing"
)

const protectedUploads = `
services:
  web:
    image: localhost/web:1
    volumes: ["uploads:/uploads"]
volumes:
  uploads: {x-piccolo: {copies: 1, size: 64MiB}}
`

func TestRejoinedWriterKeepsNoDiskOfADeletedVolume(t *testing.T) {
	c := startLossOfData(t, partlyBackedUp)
	c.laptop(protectedUploads, "cat >compose.yaml; $P deploy -p shop", ok())
	c.piccolo(c.master, ok(), "volume move shop/uploads board3")
	c.shows(c.master, "volume show shop/uploads", "State +protected")
	c.lose()
	c.shows(c.master, "app show shop", "web +1 +board2 +Healthy")
	c.piccolo(c.master, ok(), "node rm board3 --yes")
	c.shows(c.master, "volume show shop/uploads", "board1 .*current")

	c.lost.Start()
	c.lost.Do("systemctl", "is-system-running", "--wait")
	c.lost.Exec("sh", "-ec", "systemctl stop piccolo; piccolo reset --yes; test -e "+dataDir+"/disks/*/image")
	c.lost.Exec(strings.Fields(c.master.Exec("piccolo", "token", "create"))[:5]...)
	c.states(ready, isReady, c.lost)
	awaitNo := func(files string) {
		t.Helper()
		c.expect(c.lost, ok(), "timeout", "60", "sh", "-c", "while test -e "+dataDir+files+"; do sleep 0.2; done")
	}
	awaitNo("/disks/*/image")
	t.Log(c.master.Exec("sh", "-c", "piccolo volume show shop/uploads; piccolo events | tail"))

	c.piccolo(c.master, ok(), "app rm shop --yes")
	c.piccolo(c.master, ok(), "volume rm shop/uploads --yes")
	awaitNo("/disks/*")
}
