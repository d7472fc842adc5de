package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

const (
	architecture = runtime.GOARCH
	// nameServer is on the lab's switch, which is also the laptop.
	nameServer                 = "10.77.0.1"
	dockerBoard, dockerAddress = "board3", "10.77.0.13"
)

// buildImage reads the probe from standard input, and writes the image as an archive.
const buildImage = `
mkdir -p /root/image; cd /root/image; umask 022
cat >probe; chmod 755 probe
mkdir -p bin etc run tmp layer var/lib/app m/tmpfs-over-image m/volume-nocopy m/volume-anonymous
cp /usr/bin/busybox bin; ln -s busybox bin/sh; chmod 1777 tmp layer
printf 'root:x:0:0::/root:/bin/sh\napp:x:70:70::/var/lib/app:/bin/sh\n' >etc/passwd
printf 'root:x:0:\napp:x:70:\nstaff:x:50:\nextra:x:60:app\n' >etc/group
for dir in var/lib/app m/*; do echo image >$dir/shipped; touch -d 2019-01-01 $dir/shipped; chown -R 70:70 $dir; chmod 775 $dir; done
tar -c . | docker import -c 'ENTRYPOINT ["/probe"]' -c 'CMD ["serve"]' -c 'ENV PATH=/bin' - ` + image + ` >&2
docker save ` + image

// testbed is a lab with a Piccolo cluster of two nodes, a Docker host and a laptop.
type testbed struct {
	*lab.Cluster
	// home is the laptop's home directory, and dockerRoot the Docker host's root, as seen from this machine.
	home, dockerRoot string
}

// sh runs a script that must succeed.
func (t *testbed) sh(ctx context.Context, host string, stdin io.Reader, script string) (string, error) {
	return t.Run(ctx, stdin, "exec", host, "--", "sh", "-ec", script)
}

// piccolo returns the start of a command line on the laptop.
func (t *testbed) piccolo() string {
	return fmt.Sprintf("env HOME='%s' XDG_CONFIG_HOME= '%s' ", t.home, t.Binary)
}

// start boots the lab. compose is the Docker Compose binary, which takes precedence over Debian's.
func (t *testbed) start(ctx context.Context, probe, compose string) error {
	t.Systemd = true
	if err := t.Boot(ctx, 2, "bridge", 0); err != nil {
		return err
	}
	var archive string
	var both errgroup.Group
	both.Go(func() (err error) {
		archive, err = t.startDocker(ctx, probe, compose)
		return err
	})
	both.Go(func() error { return t.startPiccolo(ctx) })
	if err := cmp.Or(both.Wait(), t.Do(ctx, "exec", "-d", "switch", "--", probe, "dns", nameServer+":53")); err != nil {
		return err
	}
	_, err := t.sh(ctx, "board1", strings.NewReader(archive), "cat >/root/probe.tar; piccolo image push /root/probe.tar")
	return err
}

const useNameServer = "echo nameserver " + nameServer + " >/etc/resolv.conf\n"

func (t *testbed) startPiccolo(ctx context.Context) error {
	for _, h := range t.Hosts {
		if _, err := t.sh(ctx, h.Name, nil, useNameServer); err != nil {
			return err
		}
	}
	if err := t.Init(ctx); err != nil {
		return err
	}
	if err := t.Join(ctx, t.Hosts[1], topology.RoleSub); err != nil {
		return err
	}
	if err := t.Hosts[0].NodeReady(ctx, timeout, t.Hosts[1].Name); err != nil {
		return err
	}
	token, err := t.sh(ctx, "board1", nil, "cat /var/lib/piccolo/admin.token")
	if err == nil {
		_, err = t.sh(ctx, "switch", strings.NewReader(token), t.piccolo()+"login "+lab.FirstAddress+" --token-file -")
	}
	return err
}

// startDocker returns the archive of the image.
func (t *testbed) startDocker(ctx context.Context, probe, compose string) (string, error) {
	if err := t.Do(ctx, "add", "--base", "docker"); err != nil {
		return "", err
	}
	pid, err := t.Host(3, 0).Init()
	if err != nil {
		return "", err
	}
	t.dockerRoot = fmt.Sprintf("/proc/%d/root", pid)
	plugin, err := os.ReadFile(compose)
	plugins := filepath.Join(t.dockerRoot, "root/.docker/cli-plugins")
	err = cmp.Or(err, os.MkdirAll(plugins, 0o755), os.WriteFile(plugins+"/docker-compose", plugin, 0o755))
	if err != nil {
		return "", err
	}
	program, err := os.Open(probe)
	if err != nil {
		return "", err
	}
	defer program.Close()
	// Docker's overlay driver cannot work on the board's root, which is an overlay itself.
	return t.sh(ctx, dockerBoard, program, useNameServer+`systemctl is-system-running --wait >&2 || true
mkdir -p /etc/docker; echo '{"data-root": "/.lab/system/docker"}' >/etc/docker/daemon.json
systemctl reset-failed; systemctl restart docker`+buildImage)
}
