//go:build lab && long

package system

import (
	"regexp"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

const twoProtectedVolumes = `name: shop
services:
  web:
    image: localhost/web:1
    volumes: ["data:/data", "uploads:/uploads"]
    x-piccolo: {copies: 1, size: 128MiB}
volumes: {data: {}, uploads: {}}
`

func TestUnsavedAlertEndsOnceAllVolumesOfADiskAreExported(t *testing.T) {
	t.Parallel()
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 3, lab.Options{Base: "trixie", DataMB: 4096}), t: t}}
	master := f.Board(1)
	f.enrol(1)
	f.piccolo(master, ok(), "node drain board1 --yes --wait")
	f.deploy(twoProtectedVolumes, ok("App shop is running"))
	f.prints(master, "", "piccolo volume ls | grep -w protected")
	writer, mirror := f.Board(2), f.Board(3)
	if len(f.running(writer)) == 0 {
		writer, mirror = mirror, writer
	}

	mirror.Unplug()
	f.prints(master, "", "piccolo volume ls | grep -w unprotected")
	writer.Exec("sh", "-ec", "cd /run/piccolo-volumes/*/; for d in */; do echo newest >$d/row; done; sync -f .")
	writer.Unplug()
	f.prints(master, "", "piccolo node ls | grep "+writer.Name+" | grep NotReady")
	mirror.Plug()
	f.prints(master, "", "piccolo volume takeover shop/data "+mirror.Name+" --yes")
	writer.Plug()

	const alerts = "piccolo alert ls -o json"
	f.prints(master, "shop/data, shop/uploads: "+writer.Name, alerts)
	snapshot := regexp.MustCompile(`stale-[\w-]+`).FindString(master.Exec("sh", "-c", alerts))
	export := func(volume string) {
		f.expect(master, ok("newest"), "sh", "-ec",
			"piccolo volume export shop/"+volume+" /root/"+volume+".tar --snapshot "+snapshot+"; tar xOf /root/"+volume+".tar")
	}
	export("data")
	f.prints(master, `"shop/uploads: `+writer.Name, alerts)
	export("uploads")
	f.prints(master, "", "! "+alerts+" | grep VolumeUnsaved")
}
