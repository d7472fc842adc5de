package compose_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload/compose"
)

func onBoard1(_, _ string) compose.Home { return compose.Home{Node: "board1", Here: true} }

func TestProtectionsAreRead(t *testing.T) {
	r := load(t, compose.Options{Keep: onBoard1}, ".env", "N=2", "compose.yaml", `name: shop
services:
  db:
    image: a
    volumes: ['db:/db', './state:/state', 'cache:/cache']
    x-piccolo: {copies: '${N}', max_loss: 5s, backup: nas}
  web:
    image: a
    volumes: ['files:/files', '/srv/media:/media', '/srv/conf:/conf:ro']
    x-piccolo: {backup: {to: nas, every: 6h, keep: 30d}}
volumes:
  db: {x-piccolo: {size: 2g, history: 4GiB}}
  cache: {x-piccolo: {floating: true}}
  files: {x-piccolo: {backup: {to: usb, stop: true}}}
`)
	var got []string
	for _, d := range r.App.Data() {
		b, _ := json.Marshal(d.Protection)
		got = append(got, d.Name+" "+string(b))
	}
	want := `cache {}
db {"copies":2,"max_loss":"5s","size":2147483648,"history":4294967296,"backup":{"to":"nas"}}
files {"backup":{"to":"usb","stop":true}}
media {"backup":{"to":"nas","every":"6h0m0s","keep":"720h0m0s"}}
state {"copies":2,"max_loss":"5s","backup":{"to":"nas"}}`
	if strings.Join(got, "\n") != want {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), want)
	}
	if got := fmt.Sprint(time.Duration(service(t, r, "db").MoveAfter), " ", time.Duration(service(t, r, "web").MoveAfter)); got != "1s 5m0s" {
		t.Errorf("move_after is %s", got)
	}
	contains(t, texts(r.Warnings), "5: services.db.volumes: ./state is copied to a protected disk")
	if notes := texts(r.Warnings); strings.Contains(notes, "x-piccolo.backup") || strings.Contains(notes, "./state is a host path") {
		t.Errorf("warnings = %s, want none about a backup, and none that ./state is a host path", notes)
	}
}

func TestMisspelledExtensionIsReported(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `x-picollo: {}
x-dns: {}
services:
  a: {image: a, volumes: ['v:/v'], x-Piccolo: {copies: 1}, x-dns: {}}
volumes:
  v: {x-picolo: {copies: 1}}
`)
	const ignored = ": is ignored; did you mean x-piccolo?"
	contains(t, texts(r.Warnings), "1: x-picollo"+ignored, "4: services.a.x-Piccolo"+ignored, "6: volumes.v.x-picolo"+ignored)
	if len(r.Warnings) != 3 {
		t.Errorf("warnings = %s, want 3", texts(r.Warnings))
	}
}

func TestInvalidProtectionsAreRefused(t *testing.T) {
	const copies = "x-piccolo: {copies: 1}"
	for _, c := range []struct{ service, volume, want string }{
		{"", "x-piccolo: {copies: 3}", "5: volumes.v.x-piccolo.copies: must be 0, 1 or 2"},
		{"", "x_piccolo: {copies: 1}", "5: volumes.v.x_piccolo: is not a valid Compose key; did you mean x-piccolo?"},
		{"X-Piccolo: {copies: 1}", "", "2: services.a.X-Piccolo: is not a valid Compose key; did you mean x-piccolo?"},
		{"", "x-piccolo: {copies: }", "copies: must be 0, 1 or 2"},
		{"", "x-piccolo: {copies: 1, max_loss: 5}", "max_loss: must be a duration"},
		{"", "x-piccolo: {copies: 1, max_loss: 11m}", "max_loss: must be between 0s and 10m"},
		{"", "x-piccolo: {copies: 1, size: 10}", "size: must be between 64MiB"},
		{"", "x-piccolo: {history: 1g}", "history: requires copies"},
		{"", "x-piccolo: {backup: true}", "backup: must name a backup target"},
		{"", "x-piccolo: {backup: {to: nas, evry: 1h}}", `unknown key "evry"`},
		{"", "x-piccolo: {backup: {to: nas, keep: 0s}}", "keep must be at least 1m"},
		{"", "x-piccolo: {copies: 1, floating: true}", "is floating"},
		{"", copies + ", external: true", "is external"},
		{"", copies + ", driver_opts: {type: nfs, device: ':/a'}", "is on a file server"},
		{copies, "driver: other", "2: services.a.x-piccolo.copies: volume v has a driver"},
		{"scale: 2", copies, "service a has 2 replicas"},
		{"deploy: {mode: global}", copies, "service a is global"},
		{"deploy: {update_config: {order: start-first}}", copies, "start-first"},
		{copies, "x-piccolo: {floating: true}", "the service mounts no data that this applies to"},
	} {
		file := "services:\n  a: {image: a, volumes: ['v:/v'], " + c.service + "}\nvolumes:\n  v:\n    {" + c.volume + "}\n"
		refused(t, compose.Options{Dir: project(t, "compose.yaml", file)}, c.want)
	}
	refused(t, compose.Options{Dir: project(t, "compose.yaml", `services:
  a: {image: a, volumes: ['v:/v'], x-piccolo: {copies: 1}}
  b: {image: a, volumes: ['v:/v'], x-piccolo: {copies: 2}}
  c: {image: a, volumes: ['./d:/d', './d/e:/e:ro'], x-piccolo: {copies: 1}}
volumes: {v: {}}`)}, "3: services.b.x-piccolo.copies: differs from that of service a", "4: services.c.x-piccolo.copies: service c mounts")
}

// A service follows its volume on a file server only if that cannot give a single writer a rival.
func TestFileServerVolumeKeepsASingleWriter(t *testing.T) {
	for _, c := range []struct{ service, volume, want string }{
		{"volumes: ['v:/v']", "", "moves exclusive 1s"},
		{"volumes: ['v:/v:ro']", "", "moves 1s"},
		{"volumes: ['v:/v'], scale: 2", "", "moves 1s"},
		{"volumes: ['v:/v'], deploy: {mode: global}", "", "moves 1s"},
		{"volumes: ['v:/v'], x-piccolo: {pin: board2}", "", "moves 1s"},
		{"volumes: ['v:/v', 'local:/l']", "", "moves 5m0s"},
		{"volumes: ['v:/v', 'local:/l'], x-piccolo: {copies: 1}", "", "moves exclusive 1s"},
		{"volumes: ['v:/v'], x-piccolo: {exclusive: false}", "", "5m0s"},
		{"volumes: ['v:/v'], deploy: {update_config: {order: start-first}}", "", "5m0s"},
		{"volumes: ['v:/v']", "x-piccolo: {floating: false}", "5m0s"},
		{"volumes: ['v:/v']", "x-piccolo: {floating: true}", "moves 5m0s"},
	} {
		r := load(t, compose.Options{}, "compose.yaml", "services: {a: {image: a, "+c.service+"}}\n"+
			"volumes: {local: {}, v: {driver_opts: {type: cifs, device: //nas/a}, "+c.volume+"}}")
		s := service(t, r, "a")
		got := map[bool]string{true: "moves "}[r.App.Volumes["v"].Floating] + map[bool]string{true: "exclusive "}[s.Exclusive] + time.Duration(s.MoveAfter).String()
		if got != c.want {
			t.Errorf("%s %s: got %q, want %q", c.service, c.volume, got, c.want)
		}
	}
}

func TestUnpinnedBindMountKeepsItsEarlierPath(t *testing.T) {
	earlier := func(_, _ string) compose.Home {
		return compose.Home{Paths: map[string]string{"/data": "/srv/first/data"}}
	}
	r := load(t, compose.Options{Keep: earlier}, "compose.yaml", `name: shop
services:
  same: {image: a, volumes: ['./data:/data']}
  other: {image: a, volumes: ['./fresh:/data']}
  free: {image: a, volumes: ['/srv/cache:/data'], x-piccolo: {move_after: 1s}}
`)
	for _, s := range r.App.Services {
		if path := s.Spec.Mounts[0].Source; (path == "/srv/first/data") != (s.Name == "same") || s.Placement.Floating != (s.Name == "free") {
			t.Errorf("%s mounts %s with %+v", s.Name, path, s.Placement)
		}
	}
	contains(t, texts(r.Warnings), "stays with these files", "move without these files")
	roundTrip(t, r.App)
}
