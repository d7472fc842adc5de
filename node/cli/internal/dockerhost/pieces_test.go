package dockerhost

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/runtest"
)

const oneVolume = "services: {db: {image: db, volumes: ['data:/data']}}\nvolumes: {data: }"

func anonymousName(digit string) string { return strings.Repeat(digit, 64) }

func TestPiecesCoverEveryKindOfData(t *testing.T) {
	d := newFakeDocker(t)
	d.run("db", d.volume("my_farm_data", "/data"), d.volume("shared", "/shared"), d.volume(anonymousName("a"), "/state"))
	d.run("web_ui", d.bind(d.dir+"/site", "/site"), d.bind(d.root+"/media", "/media"), d.volume(anonymousName("b"), "/cache"),
		Mount{Type: "bind", Source: "/var/run/docker.sock", Destination: "/var/run/docker.sock", RW: true},
		Mount{Type: "bind", Source: d.dir + "/token", Destination: "/run/secrets/token"})
	d.bind(d.dir+"/site/uploads", "")
	runtest.OK(t, os.WriteFile(d.dir+"/counter", nil, 0o644))
	p := d.find(`services:
  db: {image: db, volumes: ['data:/data', 'other:/shared', 'unused:/new']}
  web_ui:
    image: web
    volumes: ['./site:/site', '${ROOT}/media:/media', '/var/run/docker.sock:/var/run/docker.sock', './missing:/missing']
    x-piccolo: {disposable: [/cache]}
  worker: {image: web, volumes: ['./site/uploads:/in', './counter:/counter']}
volumes: {data: , unused: , other: {name: shared}}`)
	pieces, err := p.Pieces()
	runtest.OK(t, err)

	var got []string
	for _, piece := range pieces {
		line := fmt.Sprint(piece.Kind, " ", piece.Name, " in ", piece.Source, " for ", piece.Services, " ", piece.Omitted)
		got = append(got, strings.TrimSpace(strings.ReplaceAll(line, d.root, "")))
	}
	want := []string{
		"anonymous volume db:/state in /volumes/" + anonymousName("a") + " for [db]",
		"anonymous volume web-ui:/cache in /volumes/" + anonymousName("b") + " for [web-ui] it is disposable",
		"host path /media in /media for [web-ui]",
		"project path ./counter in /my_farm/counter for [worker]",
		"project path ./missing in /my_farm/missing for [web-ui] " + missing,
		"project path ./site in /my_farm/site for [web-ui]",
		"project path ./site/uploads in /my_farm/site/uploads for [worker]",
		"volume data in /volumes/my_farm_data for [db]",
		"volume other in /volumes/shared for [db]",
		"volume unused in  for [db] " + missing,
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("pieces:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if got, want := fmt.Sprint(Groups(pieces)), "[[db] [web-ui worker]]"; got != want {
		t.Errorf("groups = %s, want %s", got, want)
	}
}

func TestPiecesRefuseDataThatTheAppWouldLack(t *testing.T) {
	for name, mount := range map[string]func(*fakeDocker) Mount{
		"another volume":      func(d *fakeDocker) Mount { return d.volume("my_farm_old", "/data") },
		"an anonymous volume": func(d *fakeDocker) Mount { return d.volume(anonymousName("a"), "/data") },
		"a path":              func(d *fakeDocker) Mount { return d.bind(d.root+"/data", "/data") },
		"a further path":      func(d *fakeDocker) Mount { return d.bind(d.root+"/more", "/more") },
		"a further volume":    func(d *fakeDocker) Mount { return d.volume("more", "/more") },
	} {
		t.Run(name, func(t *testing.T) {
			d := newFakeDocker(t)
			d.volume("my_farm_data", "/data")
			d.run("db", mount(d))
			_, err := d.find(oneVolume).Pieces()
			if err == nil || !strings.Contains(err.Error(), "the Compose file does not mount that there") {
				t.Errorf("error = %v, want one about the Compose file", err)
			}
		})
	}
}

func TestMissingHostPathIsRefusedWithoutAContainer(t *testing.T) {
	d := newFakeDocker(t)
	d.volume("my_farm_data", "/data")
	_, err := d.find(strings.Replace(oneVolume, "'data:/data'", "'data:/data', '${ROOT}/media:/media'", 1)).Pieces()
	if err == nil || !strings.Contains(err.Error(), "/media does not exist") {
		t.Errorf("error = %v, want one about the path", err)
	}
}

func TestVolumeWithADeviceIsNotCopiedAsEmpty(t *testing.T) {
	d := newFakeDocker(t)
	m := d.volume("my_farm_data", "/data")
	d.volumes[m.Name] = Volume{Name: m.Name, Driver: "local", Mountpoint: m.Source, Options: map[string]string{"device": ":/export"}}
	if _, err := d.find(oneVolume).Pieces(); err == nil || !strings.Contains(err.Error(), "a driver or a device") {
		t.Errorf("error = %v, want one about the device", err)
	}
}

func TestDataNamesWhatAPlainDeployWouldLack(t *testing.T) {
	const withDirectory = "services: {db: {image: db, volumes: ['./data:/data']}}"
	for name, c := range map[string]struct {
		file, want string
		prepare    func(*fakeDocker)
	}{
		"nothing": {oneVolume, "", func(*fakeDocker) {}},
		"a volume without containers": {oneVolume, "volume my_farm_data", func(d *fakeDocker) {
			d.volume("my_farm_data", "/data")
		}},
		"a project with another name": {oneVolume, "volume barn_data", func(d *fakeDocker) {
			d.run("db", d.volume("barn_data", "/data")).Labels[labelProject] = "barn"
		}},
		"the volume of an image": {"services: {db: {image: db}}", "the anonymous volume db:/data", func(d *fakeDocker) {
			d.run("db", d.volume(anonymousName("a"), "/data"))
		}},
		"a directory in use": {withDirectory, "/my_farm/data", func(d *fakeDocker) {
			d.run("db", d.bind(d.dir+"/data", "/data"))
		}},
		"a directory that comes along": {withDirectory, "", func(d *fakeDocker) {
			d.run("db", d.bind(d.dir+"/data", "/data")).State = "exited"
		}},
	} {
		t.Run(name, func(t *testing.T) {
			d := newFakeDocker(t)
			c.prepare(d)
			if got := strings.ReplaceAll(strings.Join(d.find(c.file).Data(), ", "), d.root, ""); got != c.want {
				t.Errorf("data = %q, want %q", got, c.want)
			}
		})
	}
}

func TestMachineWithoutDockerHasNoProject(t *testing.T) {
	d := newFakeDocker(t)
	read := d.load(oneVolume)
	p, err := Find(t.Context(), []Engine{{Host: "unix://" + filepath.Join(d.root, "none")}}, read)
	if err != nil || p.Exists() || len(p.Data()) > 0 {
		t.Errorf("Find = %+v, %v; want no project", p, err)
	}
	if d.volume("my_farm_data", "/data"); !hasVolumesIn(d.root, read) || hasVolumesIn(d.dir, read) {
		t.Error("the volume of a stopped engine is not found in exactly its data directory")
	}
}

func TestOtherContainersAreFound(t *testing.T) {
	d := newFakeDocker(t)
	data := d.volume("my_farm_data", "/data")
	d.run("db", data)
	d.run("debug")
	d.run("backup", Mount{Type: "volume", Source: data.Source}).Labels = nil
	d.run("importer", d.bind(data.Source+"/in", "/in")).Labels = nil
	p := d.find(oneVolume)
	if got := p.Strays(); !slices.Equal(got, []string{"debug"}) {
		t.Errorf("strays = %q, want debug", got)
	}
	if got := p.OtherWriter(Piece{Source: data.Source}); got != "importer" {
		t.Errorf("other writer = %q, want importer", got)
	}
}

func TestPostgreSQLStaysOnItsArchitecture(t *testing.T) {
	piece := Piece{Name: "data", Source: t.TempDir(), Services: []string{"db"}, Target: "/var/lib/postgresql"}
	runtest.OK(t, os.MkdirAll(piece.Source+"/18/docker/global", 0o700))
	for _, name := range []string{"PG_VERSION", "global/pg_control"} {
		if c, _ := piece.Measure(t.Context()); c.PostgreSQL {
			t.Fatalf("a directory without %s counts as a database", name)
		}
		runtest.OK(t, os.WriteFile(piece.Source+"/18/docker/"+name, []byte("18"), 0o600))
	}
	if c, err := piece.Measure(t.Context()); err != nil || !c.PostgreSQL || c.Files != 6 {
		t.Errorf("contents = %+v, %v; want a database with 6 files", c, err)
	}

	runtest.OK(t, piece.CheckPortable("arm64", "pi1", "arm64"))
	err := piece.CheckPortable("amd64", "pi1", "arm64")
	if err == nil || !strings.Contains(api.Classify(err).Hint, "docker compose exec -T db pg_dumpall") {
		t.Errorf("error = %v, want one with the dump", err)
	}
}

func TestAppGetsTheImageThatDockerRan(t *testing.T) {
	old := []string{"old"}
	for name, c := range map[string]struct {
		facts ImageFacts
		want  ImageSource
	}{
		"the tag has not moved":      {ImageFacts{Digest: "old", InDocker: true, Digests: old}, ImageSame},
		"the tag has moved":          {ImageFacts{Digest: "new", InDocker: true, Fits: true, Digests: old}, ImageSame},
		"another app has pinned it":  {ImageFacts{Digest: "new", Pinned: true, InDocker: true, Digests: old}, ImageOther},
		"the file always pulls":      {ImageFacts{Digest: "new", AlwaysPulled: true, InDocker: true, Digests: old}, ImageCurrent},
		"Docker lacks it":            {ImageFacts{Digest: "new"}, ImageCurrent},
		"built under a public name":  {ImageFacts{Digest: "new", InDocker: true, Fits: true}, ImagePushed},
		"no registry has it":         {ImageFacts{InDocker: true, Fits: true, Digests: old}, ImagePushed},
		"built":                      {ImageFacts{Built: true, InDocker: true, Fits: true}, ImagePushed},
		"built for another platform": {ImageFacts{Built: true, InDocker: true}, ImageBuilt},
		"only for another platform":  {ImageFacts{InDocker: true}, ImageUnavailable},
		"pushed for the nodes":       {ImageFacts{Digest: "new", Pushed: true, InDocker: true}, ImageInCluster},
	} {
		if got := c.facts.Source(); got != c.want {
			t.Errorf("%s: source = %q, want %q", name, got, c.want)
		}
	}
}
