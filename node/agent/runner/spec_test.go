package runner

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// fileStore has every file.
type fileStore struct{}

func (fileStore) Provide(context.Context, workload.Instance) error { return nil }

func (fileStore) Path(kind workload.FileKind, use workload.SecretUse) (string, error) {
	return "/run/piccolo/" + string(kind) + "/" + use.Name + "-" + use.Version, nil
}

// The names, labels and aliases are piccolo's own, and the rest is as the file has it.
func TestInstanceConvertsToPodmanSpec(t *testing.T) {
	t.Parallel()
	i := instance("web", func(i *workload.Instance) {
		i.Revision = 7
		i.Networks = map[string]workload.Network{"front": {}, "shared": {Name: "lan", External: true}}
		i.Volumes = map[string]workload.Volume{"data": {}, "old": {Name: "kept"}, "theirs": {External: true, Name: "theirs"}}
		s := &i.Spec
		s.Env, s.Labels = map[string]string{"A": "b"}, map[string]string{"mine": "1", workload.LabelApp: "forged"}
		s.Ports = []workload.PublishedPort{{HostIP: "127.0.0.1", HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
		s.Networks = []workload.NetworkUse{{Name: "front", Aliases: []string{"www", "web"}}, {Name: "shared", IPv4Address: "10.0.0.7"}}
		s.Mounts = []workload.Mount{
			{Type: workload.MountVolume, Source: "data", Target: "/data"}, {Type: workload.MountVolume, Source: "old", Target: "/old", NoCopy: true},
			{Type: workload.MountVolume, Source: "theirs", Target: "/theirs"}, {Type: workload.MountVolume, Target: "/nameless"},
			{Type: workload.MountBind, Source: "/srv", Target: "/srv", ReadOnly: true, CreatePath: true, SELinux: "z"}, {Type: workload.MountTmpfs, Target: "/tmp", Size: 1 << 20},
		}
		s.Secrets = []workload.SecretUse{{Name: "key", Target: "/run/secrets/key", Version: "v1"}}
		s.Configs = []workload.SecretUse{{Name: "conf", Target: "/etc/conf", Version: "v2"}}
		s.Devices = []workload.Device{{Source: "/dev/null", Target: "/dev/tty", Permissions: "rw"}}
		s.Ulimits, s.PIDMode = map[string]workload.Ulimit{"nofile": {Soft: 1, Hard: 2}}, "host"
		s.Limits = workload.Amount{CPU: 0.5, Memory: 1 << 20, PIDs: 9}
		s.Health = &workload.HealthCheck{Test: []string{"CMD", "ok"}, Interval: topology.Duration(time.Second), Retries: 2}
		s.Logging = &workload.Logging{Driver: "journald", Options: map[string]string{"tag": "x"}}
	})
	got, err := specOf("home", i, fileStore{})
	if err != nil {
		t.Fatal(err)
	}
	want := podman.Spec{
		Name: i.ID, Image: "app", Env: map[string]string{"A": "b"},
		Labels: map[string]string{
			"mine": "1", workload.LabelCluster: "home", workload.LabelApp: "shop", workload.LabelService: "web", workload.LabelSlot: "1",
			workload.LabelInstance: i.ID, workload.LabelHash: i.Spec.Hash(), workload.LabelRevision: "7",
			workload.LabelFiles: i.Spec.FilesLabel(), workload.LabelDevices: "1:3",
		},
		Ports: []podman.Port{{HostIP: "127.0.0.1", HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}},
		Networks: []podman.NetworkUse{
			{Name: "piccolo-shop-front", Aliases: []string{"web", "web.shop", "www", "shop-web-1"}}, {Name: "lan", Aliases: []string{"web", "web.shop", "shop-web-1"}, IPv4: "10.0.0.7"},
		},
		Mounts: []podman.Mount{
			{Type: podman.MountVolume, Source: "piccolo-shop-data", Target: "/data"},
			{Type: podman.MountBind, Source: "/run/piccolo/config/conf-v2", Target: "/etc/conf", ReadOnly: true, SELinux: "z"},
			{Type: podman.MountVolume, Target: "/nameless"}, {Type: podman.MountVolume, Source: "kept", Target: "/old", NoCopy: true},
			{Type: podman.MountBind, Source: "/run/piccolo/secret/key-v1", Target: "/run/secrets/key", ReadOnly: true, SELinux: "z"},
			{Type: podman.MountBind, Source: "/srv", Target: "/srv", ReadOnly: true, CreatePath: true, SELinux: "z"},
			{Type: podman.MountVolume, Source: "theirs", Target: "/theirs"}, {Type: podman.MountTmpfs, Target: "/tmp", Size: 1 << 20},
		},
		Devices: []podman.Device{{Source: "/dev/null", Target: "/dev/tty", Permissions: "rw"}},
		PIDHost: true, Ulimits: map[string]podman.Ulimit{"nofile": {Soft: 1, Hard: 2}}, Limits: podman.Limits{CPU: 0.5, Memory: 1 << 20, PIDs: 9},
		Health:    &podman.HealthCheck{Test: []string{"CMD", "ok"}, Interval: time.Second, Retries: 2},
		LogDriver: "journald", LogOptions: map[string]string{"tag": "x"}, StopTimeout: 10 * time.Second,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("spec (-want +got):\n%s", diff)
	}
	volumes, networks := usedVolumes(i), usedNetworks(i)
	if len(volumes) != 2 || len(networks) != 1 {
		t.Errorf("made for it: %v, %v", volumes, networks)
	}
	if _, err := specOf("home", i, noFiles{}); err == nil {
		t.Error("a secret that is not on the node is mounted")
	}
}

func TestServiceHealthCheckOverridesImageCheck(t *testing.T) {
	t.Parallel()
	image := &workload.HealthCheck{Test: []string{"CMD", "image"}, Interval: topology.Duration(time.Minute), Retries: 5}
	full := func(test string, interval time.Duration, retries int) *workload.HealthCheck {
		return &workload.HealthCheck{
			Test: []string{"CMD", test}, Interval: topology.Duration(interval), Timeout: topology.Duration(checkTimeout), Retries: retries,
			StartInterval: topology.Duration(checkStartInterval),
		}
	}
	for name, c := range map[string]struct{ spec, image, want *workload.HealthCheck }{
		"none":          {nil, nil, nil},
		"the image's":   {nil, image, full("image", time.Minute, 5)},
		"taken away":    {&workload.HealthCheck{Test: []string{"NONE"}}, image, nil},
		"the file's":    {&workload.HealthCheck{Test: []string{"CMD", "file"}}, image, full("file", checkInterval, checkRetries)},
		"settings only": {&workload.HealthCheck{Retries: 9}, image, full("image", time.Minute, 9)},
		"of nothing":    {&workload.HealthCheck{Retries: 9}, nil, nil},
	} {
		if diff := cmp.Diff(c.want, effective(c.spec, c.image)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// oneFile has the same content for every secret.
type oneFile struct {
	fileStore
	path string
}

func (f oneFile) Path(workload.FileKind, workload.SecretUse) (string, error) { return f.path, nil }

func TestSecretVariableReachesContainerButNotPlan(t *testing.T) {
	files, i := oneFile{path: t.TempDir() + "/secret"}, instance("db", env("A", "b"))
	i.Spec.Secrets = []workload.SecretUse{{Name: "password", Env: "PASSWORD"}}
	if err := os.WriteFile(files.path, []byte("hunter2"), 0o600); err != nil {
		t.Fatal(err)
	}
	got, err := specOf("home", i, files)
	if err != nil || got.Env["PASSWORD"] != "hunter2" || got.Env["A"] != "b" || len(got.Mounts) > 0 {
		t.Errorf("spec = %+v, %v; want PASSWORD=hunter2, A=b and no mounts", got, err)
	}
	if len(i.Spec.Env) != 1 {
		t.Errorf("the plan has the value: %v", i.Spec.Env)
	}
}
