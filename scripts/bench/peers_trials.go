package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/scripts/lab"
)

// trial measures one or more rows of the comparison.
type trial struct {
	name string
	// runs is the default number of samples in a round, or once.
	runs int
	// except lists the systems that lack the feature.
	except  []string
	run     func(c *testbed, ctx context.Context, m []metric, runs int) error
	metrics []metric
}

// once marks a trial that observes a long window instead of a time. It runs only in the first round.
const once = 0

// trials are in the order in which they run. The idle window precedes the heavy loads, and the last three add boards.
func trials(imageMB int) []trial {
	image := fmt.Sprintf("deploy of a %d MB image", imageMB)
	seconds := func(name string) []metric { return []metric{{Name: name, Unit: "s"}} }
	requests := func(name string) []metric {
		return []metric{{Name: name + ": requests", Unit: "a second", Higher: true}, {Name: name + ": p99", Unit: "s"}}
	}
	return []trial{
		{"deploy", 4, nil, (*testbed).deploys, seconds("deploy → the app answers")},
		{"kill", 1, nil, (*testbed).kills, seconds("container killed → it answers")},
		{"idle", once, nil, (*testbed).idle, []metric{
			{Name: "idle master, 1 container: CPU of one core", Unit: "%"},
			{Name: "idle master: written after a deploy settles", Unit: "KB"},
			{Name: "idle sub, 1 container: memory", Unit: "MB"},
			{Name: "idle sub, 10 containers: memory", Unit: "MB"},
		}},
		{"logging", once, nil, (*testbed).logging, []metric{{Name: "20 containers that log every 5 s: written", Unit: "MB/day"}}},
		{"cable", 1, nil, (*testbed).unplugs, seconds("cable pulled → the only replica answers elsewhere")},
		{"eager", 1, []string{previousName, "Swarm", "Nomad"}, (*testbed).eagerUnplugs, seconds("the same with move_after: 0s")},
		{"health", once, []string{"Nomad"}, (*testbed).health, []metric{{Name: "20 health checks every 5 s: CPU of one core", Unit: "%"}}},
		{"port", 1, nil, (*testbed).port, requests("published port")},
		{"website", 1, []string{"Swarm", "Nomad"}, (*testbed).website, requests("website by name")},
		{"cold", 1, nil, (*testbed).coldStarts, seconds("power on → 30 containers run on 3 boards")},
		{"image", 1, nil, (*testbed).images, seconds(image + " → it runs on 5 boards")},
		{"uplink", 1, nil, (*testbed).uplinkImages, seconds(image + " over 20 Mbit/s → it runs on 5 boards")},
		{"join", 2, nil, (*testbed).joining, append(seconds("join → ready, with starting the daemons"), seconds("join → ready, without starting the daemons")...)},
	}
}

// pinned returns a service with replicas on one board.
func pinned(name string, b *board, replicas, port int) peerService {
	return peerService{name: name, image: plainImage, replicas: replicas, operator: "==", board: b.Name, port: port}
}

// hasReferences reports whether the trials also measure nginx, Caddy and plain Podman in this cluster.
func (c *testbed) hasReferences() bool { return c.system.String() == "Piccolo" }

// gap is the time between two samples. Podman's service must have exited, as it has on an idle node.
func (c *testbed) gap() time.Duration {
	if c.system.engine() == "podman" {
		return 7 * time.Second
	}
	return 1500 * time.Millisecond
}

// observe returns a board's CPU use in percent of one core, and the KB that it writes, during a window.
func (c *testbed) observe(ctx context.Context, b *board, window time.Duration) (cpu, kb float64, err error) {
	before, err1 := b.written()
	began := time.Now()
	from, err2 := c.cpu(b)
	err3 := lab.Sleep(ctx, window)
	to, err4 := c.cpu(b)
	cpu = 100 * float64(to-from) / float64(time.Since(began))
	after, err5 := b.written()
	return cpu, float64(after-before) / 1000, errors.Join(err1, err2, err3, err4, err5)
}

func (c *testbed) idle(ctx context.Context, m []metric, runs int) error {
	services := []peerService{pinned("own", c.boards[0], 1, 0), pinned("one", c.boards[1], 1, 8000), pinned("ten", c.boards[2], 10, 0)}
	if _, err := c.deploy(ctx, c.running(12), services...); err != nil {
		return err
	}
	// A minute after its creation, a Piccolo cluster saves one snapshot. The default wait ends after that.
	if err := lab.Sleep(ctx, max(2*c.opts.settle, 7*c.opts.settle-time.Since(c.created))); err != nil {
		return err
	}
	for range runs {
		cpu, kb, err := c.observe(ctx, c.boards[0], c.opts.window)
		if err != nil {
			return err
		}
		c.record(m[0], cpu)
		c.record(m[1], kb)
		for i, b := range c.boards[1:3] {
			mb, err := b.resident()
			if err != nil {
				return err
			}
			c.record(m[2+i], mb-c.bare[b])
		}
	}
	return nil
}

func (c *testbed) health(ctx context.Context, m []metric, runs int) error {
	s := pinned("checked", c.boards[1], 20, 0)
	s.image = checkedImage
	if _, err := c.deploy(ctx, c.running(20), s); err != nil {
		return err
	}
	if err := lab.Sleep(ctx, c.opts.settle); err != nil {
		return err
	}
	for range runs {
		cpu, _, err := c.observe(ctx, c.boards[1], c.opts.window/10)
		if err != nil {
			return err
		}
		c.record(m[0], cpu)
	}
	return nil
}

// setLogStorage takes a value of the setting log_storage.
const setLogStorage = `piccolo topology show -o yaml | sed -e '/^ *log_storage:/d' -e '/^config:/,/^[a-z]/s/^\( *\)log_level:.*/&\n\1log_storage: %s/' >/root/topology.yaml
piccolo topology apply /root/topology.yaml`

// logging gives Piccolo the setting that it has on an SD card, which lab boards lack.
func (c *testbed) logging(ctx context.Context, m []metric, runs int) error {
	storage := func(where string) (err error) {
		if c.hasReferences() {
			_, err = c.sh(ctx, c.boards[0], fmt.Sprintf(setLogStorage, where))
		}
		return err
	}
	s := pinned("logging", c.boards[1], 20, 0)
	s.logging = true
	if err := storage("memory"); err != nil {
		return err
	}
	if _, err := c.deploy(ctx, c.running(20), s); err != nil {
		return err
	}
	if err := lab.Sleep(ctx, 4*c.opts.settle); err != nil {
		return err
	}
	// journald would sync the deploy's messages five minutes later, and the window would count that 144 times a day.
	const syncJournals = `journalctl --sync; for n in $(journalctl -q --list-namespaces); do journalctl --namespace "$n" --sync; done`
	if _, err := c.sh(ctx, c.boards[1], syncJournals); err != nil {
		return err
	}
	for range runs {
		_, kb, err := c.observe(ctx, c.boards[1], c.opts.window)
		if err != nil {
			return err
		}
		c.record(m[0], kb/1000*24/c.opts.window.Hours())
	}
	return storage("auto")
}

func (c *testbed) deploys(ctx context.Context, m []metric, runs int) error {
	b := c.boards[1]
	for i := range runs {
		if err := lab.Sleep(ctx, c.gap()); err != nil {
			return err
		}
		took, err := c.deploy(ctx, c.answer(b, 8100+i), pinned(fmt.Sprint("deploy", i), b, 1, 8100+i))
		if err = errors.Join(err, pause(ctx)); err != nil {
			return err
		}
		c.record(m[0], took.Seconds())
		if !c.hasReferences() {
			continue
		}
		if _, err := c.sh(ctx, b, "podman network create plain"); err != nil { // with DNS, like an app's network
			return err
		}
		took, err = c.timed(ctx, b, "podman run --detach --network plain --publish 8099:8080 "+plainImage+" web", c.answer(b, 8099))
		if err != nil {
			return err
		}
		c.recordAs("podman run", m[0], took.Seconds())
		if _, err := c.sh(ctx, b, "podman network rm --force plain"); err != nil {
			return err
		}
	}
	return nil
}

// kills kills each of several containers once, so that no system backs off. The waits for slow restarts overlap.
func (c *testbed) kills(ctx context.Context, m []metric, runs int) error {
	b := c.boards[1]
	var victims []string
	for i := range runs {
		if _, err := c.deploy(ctx, c.answer(b, 8200+i), pinned(fmt.Sprint("kill", i), b, 1, 8200+i)); err != nil {
			return err
		}
		servers, _ := b.processes()
		servers = slices.DeleteFunc(servers, func(dir string) bool { return slices.Contains(victims, dir) })
		if len(servers) != 1 {
			return fmt.Errorf("found %d new containers instead of one", len(servers))
		}
		victims = append(victims, servers[0])
	}
	took := make([]time.Duration, runs)
	g, ctx := errgroup.WithContext(ctx)
	for i, victim := range victims {
		g.Go(func() error {
			if err := lab.Sleep(ctx, c.opts.settle+time.Duration(i)*c.gap()); err != nil {
				return err
			}
			dir, err := os.Open(victim)
			if err != nil {
				return err
			}
			began := time.Now()
			if err := errors.Join(unix.PidfdSendSignal(int(dir.Fd()), unix.SIGKILL, nil, 0), dir.Close()); err != nil {
				return err
			}
			if err := lab.Sleep(ctx, probeInterval); err != nil { // the process has yet to die
				return err
			}
			seen, err := c.answer(b, 8200+i)(ctx)
			took[i] = seen.Sub(began)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for _, d := range took {
		c.record(m[0], d.Seconds())
	}
	return nil
}

func (c *testbed) unplugs(ctx context.Context, m []metric, runs int) error {
	return c.failovers(ctx, m, runs, peerService{name: "cable", port: 8300})
}

func (c *testbed) eagerUnplugs(ctx context.Context, m []metric, runs int) error {
	return c.failovers(ctx, m, runs, peerService{name: "eager", port: 8301, eager: true})
}

func (c *testbed) failovers(ctx context.Context, m []metric, runs int, s peerService) error {
	s.image, s.replicas, s.operator, s.board = plainImage, 1, "!=", c.boards[0].Name
	if _, err := c.deploy(ctx, c.running(1), s); err != nil {
		return err
	}
	for range runs {
		from, to := c.boards[1], c.boards[2]
		if servers, _ := from.processes(); len(servers) == 0 {
			from, to = to, from
		}
		if err := errors.Join(lab.Sleep(ctx, max(c.opts.settle, recoveryTime-time.Since(from.returned))), pause(ctx)); err != nil {
			return err
		}
		began := time.Now()
		if err := c.cables.set(from.Name, "down"); err != nil {
			return err
		}
		// Until the cable is out, Piccolo forwards the port to the old replica.
		if err := lab.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
		seen, err := c.answer(to, s.port)(ctx)
		if err = errors.Join(err, c.cables.set(from.Name, "up")); err != nil {
			return err
		}
		if servers, _ := to.processes(); len(servers) == 0 {
			return fmt.Errorf("%s answers, but runs no replica", to.Name)
		}
		c.record(m[0], seen.Sub(began).Seconds())
		if from.returned, err = c.ready(from)(ctx); err != nil {
			return err
		}
		if _, err := c.running(1)(ctx); err != nil {
			return err
		}
	}
	return nil
}

// nginxSetup takes the address of a published port, and proxies port 8088 to it with the headers that Piccolo sets.
const nginxSetup = `cat >/etc/nginx/nginx.conf <<'END'
worker_processes auto;
pid /run/nginx.pid;
events {}
http {
  access_log off;
  upstream web { server %s:%d; keepalive 64; }
  server {
    listen 8088;
    location / {
      proxy_pass http://web;
      proxy_http_version 1.1;
      proxy_set_header Connection "";
      proxy_set_header Host $host;
      proxy_set_header X-Real-IP $remote_addr;
      proxy_set_header X-Forwarded-For $remote_addr;
      proxy_set_header X-Forwarded-Proto $scheme;
      proxy_set_header X-Forwarded-Host $host;
    }
  }
}
END
systemctl start nginx`

// caddySetup is like nginxSetup for port 8089. Caddy requests no certificates.
const caddySetup = `cat >/root/Caddyfile <<'END'
{
  admin off
  auto_https off
}
:8089 {
  reverse_proxy %s:%d
}
END
systemd-run --quiet --collect --unit caddy --service-type notify --setenv HOME=/root /usr/local/bin/caddy run --config /root/Caddyfile --adapter caddyfile`

// startProxies starts nginx and Caddy in front of a published port.
func (c *testbed) startProxies(ctx context.Context, b *board, port int) error {
	caddy, err := exec.LookPath("caddy")
	if err != nil {
		return fmt.Errorf("%w (run scripts/deps peers)", err)
	}
	if err := b.receive(ctx, caddy, "/usr/local/bin/caddy"); err != nil {
		return err
	}
	_, err = c.sh(ctx, b, fmt.Sprintf(nginxSetup, b.Address, port)+"\n"+fmt.Sprintf(caddySetup, b.Address, port))
	return errors.Join(err, b.sync())
}

func (c *testbed) port(ctx context.Context, m []metric, runs int) error {
	return c.traffic(ctx, m, runs, pinned("port", c.boards[1], 1, 8400), 8400)
}

func (c *testbed) website(ctx context.Context, m []metric, runs int) error {
	s := pinned("site", c.boards[1], 1, 8401)
	s.host = c.boards[1].Name + ".example.org"
	return c.traffic(ctx, m, runs, s, 80)
}

// traffic loads a port of the board that runs the service, in turns with nginx and Caddy on the same board.
func (c *testbed) traffic(ctx context.Context, m []metric, runs int, s peerService, port int) error {
	b := c.boards[1]
	if _, err := c.deploy(ctx, c.answer(b, s.port), s); err != nil {
		return err
	}
	ports := map[string]int{c.system.String(): port}
	if c.hasReferences() {
		ports["nginx"], ports["Caddy"] = 8088, 8089
		if err := c.startProxies(ctx, b, s.port); err != nil {
			return err
		}
	}
	if err := lab.Sleep(ctx, time.Second); err != nil { // the rest of the deploy
		return err
	}
	for range runs {
		for who, port := range ports {
			out, err := c.lab.Run(ctx, nil, "exec", "switch", "--",
				"wrk", "--latency", "-t1", "-c32", "-d2s", "-H", "Host: "+b.Name+".example.org", b.url(port))
			if err != nil {
				return err
			}
			rate, p99, err := parseWrk(out)
			if err != nil {
				return fmt.Errorf("load on %s: %w", who, err)
			}
			c.recordAs(who, m[0], rate)
			c.recordAs(who, m[1], p99.Seconds())
		}
	}
	if !c.hasReferences() {
		return nil
	}
	_, err := c.sh(ctx, b, "systemctl stop nginx caddy")
	return err
}

func parseWrk(out string) (rate float64, p99 time.Duration, err error) {
	found := regexp.MustCompile(`(?s)\s99%\s+(\S+).*Requests/sec:\s+(\S+)`).FindStringSubmatch(out)
	if found == nil || strings.Contains(out, "Non-2xx") || strings.Contains(out, "Socket errors") {
		return 0, 0, fmt.Errorf("requests failed:\n%s", out)
	}
	p99, err1 := time.ParseDuration(found[1])
	rate, err2 := strconv.ParseFloat(found[2], 64)
	return rate, p99, errors.Join(err1, err2)
}

func (c *testbed) coldStarts(ctx context.Context, m []metric, runs int) error {
	var services []peerService
	for _, b := range c.boards {
		services = append(services, pinned("cold-"+b.Name, b, 10, 0))
	}
	if _, err := c.deploy(ctx, c.running(30), services...); err != nil {
		return err
	}
	for range runs {
		if err := lab.Sleep(ctx, c.opts.settle/2); err != nil {
			return err
		}
		// The boards stop together, so that no system reacts to the loss of one.
		if err := c.each(ctx, func(_ context.Context, b *board) error { return b.sync() }); err != nil {
			return err
		}
		if err := c.each(ctx, func(ctx context.Context, b *board) error { return c.lab.Do(ctx, "freeze", b.Name, "all") }); err != nil {
			return err
		}
		if err := c.each(ctx, func(ctx context.Context, b *board) error { return c.lab.Do(ctx, "power-cut", b.Name) }); err != nil {
			return err
		}
		began := time.Now()
		for _, b := range c.boards {
			if err := errors.Join(c.lab.Do(ctx, "start", b.Name), b.find()); err != nil {
				return err
			}
		}
		seen, err := c.running(30)(ctx)
		if err != nil {
			return err
		}
		c.record(m[0], seen.Sub(began).Seconds())
		for _, b := range c.boards {
			if _, err := c.ready(b)(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// each calls do for all boards at once.
func (c *testbed) each(ctx context.Context, do func(context.Context, *board) error) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, b := range c.boards {
		g.Go(func() error { return do(ctx, b) })
	}
	return g.Wait()
}

// buildImage takes an image name, a command that uploads the image, and its MB. No board keeps the new layer of random data.
const buildImage = `podman load --quiet --input /root/images.tar
mkdir -p /root/big
cd /root/big
head -c %[3]d000000 /dev/urandom >data
printf 'FROM ` + plainImage + `\nCOPY data /\n' >Containerfile
podman build --quiet --layers=false --format docker --tag %[1]s .
%[2]s %[1]s
podman rmi %[1]s
rm data`

// prepareImages grows the cluster to five boards, and starts the registry.
func (c *testbed) prepareImages(ctx context.Context) error {
	if err := c.grow(ctx, 5); err != nil || c.registry {
		return err
	}
	config := filepath.Join(c.lab.Dir(), "registry.yml")
	settings := fmt.Sprintf("version: 0.1\nstorage: {filesystem: {rootdirectory: %q}}\nhttp: {addr: %q}\n",
		filepath.Join(c.lab.Dir(), "registry"), registryAddress)
	if err := os.WriteFile(config, []byte(settings), 0o600); err != nil {
		return err
	}
	c.registry = true
	return c.lab.Do(ctx, "exec", "-d", "switch", "--", "docker-registry", "serve", config)
}

// publish builds a new large image, and uploads it with command.
func (c *testbed) publish(ctx context.Context, image, command string) error {
	_, err := c.sh(ctx, c.boards[0], fmt.Sprintf(buildImage, image, command, c.imageMB))
	return errors.Join(err, c.each(ctx, func(_ context.Context, b *board) error { return b.sync() }))
}

// uplinkImages times a deploy from the registry, while all that the switch itself sends shares 20 Mbit/s. Traffic between
// the boards is not limited.
func (c *testbed) uplinkImages(ctx context.Context, m []metric, runs int) error {
	if err := c.prepareImages(ctx); err != nil {
		return err
	}
	tc := func(args string) error {
		return c.lab.Do(ctx, append([]string{"exec", "switch", "--", "tc", "qdisc"}, strings.Fields(args)...)...)
	}
	for i := range runs {
		s := peerService{name: fmt.Sprint("far", i), image: fmt.Sprintf("%s/far:%d", registryAddress, i)}
		if err := c.publish(ctx, s.image, "podman push --quiet"); err != nil {
			return err
		}
		if err := tc("add dev eth0 root tbf rate 20mbit burst 128kb latency 200ms"); err != nil {
			return err
		}
		took, err := c.deploy(ctx, c.running(5), s)
		if err = errors.Join(err, tc("del dev eth0 root")); err != nil {
			return err
		}
		c.record(m[0], took.Seconds())
		if err := c.clear(ctx); err != nil {
			return err
		}
	}
	return nil
}

// images times a deploy whose image is only in the cluster (Piccolo) or only in a registry (the others).
func (c *testbed) images(ctx context.Context, m []metric, runs int) error {
	if err := c.prepareImages(ctx); err != nil {
		return err
	}
	for i := range runs {
		pulled := fmt.Sprintf("%s/big:%d", registryAddress, i)
		if err := c.publish(ctx, pulled, "podman push --quiet"); err != nil {
			return err
		}
		s := peerService{name: fmt.Sprint("big", i), image: pulled}
		if c.hasReferences() {
			if err := c.pullEverywhere(ctx, m[0], pulled); err != nil {
				return err
			}
		}
		if c.system.engine() == "podman" {
			s.image = fmt.Sprint("localhost/big:", i)
			if err := c.publish(ctx, s.image, "piccolo image push"); err != nil {
				return err
			}
		}
		took, err := c.deploy(ctx, c.running(5), s)
		if err != nil {
			return err
		}
		c.record(m[0], took.Seconds())
		if err := c.clear(ctx); err != nil {
			return err
		}
	}
	return nil
}

// pullEverywhere times `podman run` of a registry's image on all boards at once.
func (c *testbed) pullEverywhere(ctx context.Context, m metric, image string) error {
	everywhere := func(script string) error {
		return c.each(ctx, func(ctx context.Context, b *board) error {
			_, err := c.sh(ctx, b, script)
			return err
		})
	}
	began := time.Now()
	if err := everywhere("podman run --quiet --detach " + image + " web"); err != nil {
		return err
	}
	c.recordAs("podman run, registry", m, time.Since(began).Seconds())
	return everywhere("podman rmi --force " + image)
}

// joining reports the joins that built the cluster, and adds boards if these are too few.
func (c *testbed) joining(ctx context.Context, m []metric, runs int) error {
	err := c.grow(ctx, runs+1)
	for _, took := range c.joins {
		c.record(m[0], took.all.Seconds())
		c.record(m[1], (took.all - took.starting).Seconds())
	}
	return err
}
