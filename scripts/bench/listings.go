package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/scripts/lab"
)

const (
	// smallApps is the number of apps in the small cluster.
	smallApps = 25
	// householdSubs is the number of simulated subs that the large cluster adds.
	householdSubs = 7
	// onSimulated keeps a service off the real boards.
	onSimulated = "placement: {constraints: [node.hostname!=board1, node.hostname!=board2, node.hostname!=board3]}"
	// listingRuns limits the samples of each row, because each waits until the cluster is at rest.
	listingRuns = 5
	// listingRest outlasts the master's shortest cache.
	listingRest = 1100 * time.Millisecond
	// pushedImage is the name under which the cluster distributes plainImage.
	pushedImage = "household:1"
)

// listing is a command, and the request that it makes.
type listing struct{ command, path string }

func listings() []listing {
	return []listing{
		{"status", "/status"},
		{"ps", "/containers"},
		{"app ls", "/apps"},
		{"volume ls", "/volumes/copies?sizes=true&read_only=true"},
		{"forecast", "/forecast"},
		{"logs app1", "/logs?app=app1"},
	}
}

// household is a cluster with a mix of apps like those that people run.
type household struct {
	*fleet
	// small holds the medians of the small cluster, by row.
	small map[string]float64
}

// measureListings times the commands that only read, their requests and the console's pages, in a small cluster and
// then in a large one.
func measureListings(ctx context.Context, s *session, c *cluster) error {
	h := &household{fleet: &fleet{cluster: c}, small: map[string]float64{}}
	push := fmt.Sprintf("podman tag %s %s && piccolo image push %[2]s", plainImage, pushedImage)
	if err := c.lab.Do(ctx, "exec", c.master().Name, "--", "sh", "-c", push); err != nil {
		return err
	}
	most := slices.Max(s.opts.apps)
	if err := h.measure(ctx, min(smallApps, most)); err != nil || most <= smallApps {
		return err
	}
	return h.withAgents(ctx, func(ctx context.Context) error { return h.measure(ctx, most) })
}

// composeFile returns the app with a number. Of five apps, two are websites, one publishes a port, one logs regularly,
// and three have a volume or a bind mount. The apps of the small cluster are real, and one has a protected volume.
func composeFile(number int) string {
	where := ""
	if number > smallApps {
		where = onSimulated
	}
	service := func(command string, replicas int, more string) string {
		return fmt.Sprintf("{image: %s, command: [%s], deploy: {replicas: %d, %s}, %s}", pushedImage, command, replicas, where, more)
	}
	website := fmt.Sprintf("x-piccolo: {host: app%d.example.test, port: 8080}", number)
	database := "db: " + service("web", 1, "volumes: ['data:/data']")
	var services, volumes string
	switch number % 5 {
	case 1:
		services = "web: " + service("web", 2, website)
	case 2:
		services = database + ", web: " + service("web", 1, "depends_on: [db], "+website)
		volumes = "data: {}"
	case 3:
		services = "web: " + service("web", 1, fmt.Sprintf("ports: ['%d:8080'], volumes: ['/srv/app%d:/data']", 20000+number, number))
	case 4:
		services = "worker: " + service("worker", 1, "")
	case 0:
		services = database
		volumes = "data: {}"
	}
	if number == smallApps {
		volumes = "data: {x-piccolo: {copies: 1, size: 128m}}"
	}
	return fmt.Sprintf("name: app%d\nservices: {%s}\nvolumes: {%s}\n", number, services, volumes)
}

// deployMixed deploys the next app of the mix, with its project.
func (h *household) deployMixed(ctx context.Context) error {
	h.apps++
	file := strings.NewReader(composeFile(h.apps))
	read, err := compose.Load(ctx, compose.Options{Files: []string{"-"}, Stdin: file, Dir: "/"})
	if err != nil {
		return err
	}
	read.App.Project = read.Project
	_, err = h.master().api.Deploy(ctx, read.App, false)
	return err
}

// measure deploys apps until there are the given number, and adds the rows for that size.
func (h *household) measure(ctx context.Context, apps int) error {
	if err := h.grow(ctx, apps, h.deployMixed); err != nil {
		return err
	}
	if err := h.measureRow(ctx, "piccolo version", h.command("version")); err != nil {
		return err
	}
	for _, l := range listings() {
		err := errors.Join(
			h.measureRow(ctx, "piccolo "+l.command, h.atRest(h.command(l.command))),
			h.measureRow(ctx, "GET "+l.path, h.atRest(h.request(l.path))),
		)
		if err != nil {
			return err
		}
	}
	return h.measureConsole(ctx)
}

// sampler takes one sample.
type sampler func(context.Context) (time.Duration, error)

// measureRow adds a row. The small cluster has a fixed limit, and the large one that of linear growth.
func (h *household) measureRow(ctx context.Context, name string, sample sampler) error {
	f := newFigure(h.cluster, fmt.Sprintf("%d apps: %s", h.apps, name), "s", atMost(0.2, "≤ 200 ms"))
	f.Nodes += len(h.agents)
	small, isLarge := h.small[name]
	if isLarge {
		times := float64(h.apps) / smallApps
		f.held(atMost(times*small, fmt.Sprintf("≤ %g × the small cluster", times)))
	}
	for range min(h.s.opts.runs, listingRuns) {
		took, err := sample(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		f.sample(took)
	}
	f.add(h.s)
	if !isLarge {
		h.small[name] = f.P50
	}
	return nil
}

// atRest makes each sample meet the cluster as a user does: without warm caches, and with Podman's services stopped.
// They would exit by themselves after five seconds.
func (h *household) atRest(sample sampler) sampler {
	return func(ctx context.Context) (time.Duration, error) {
		var g errgroup.Group
		for _, b := range h.boards {
			if b.memoryOf("podman") > 0 {
				g.Go(func() error { return h.lab.Do(ctx, "exec", b.Name, "--", "systemctl", "stop", "podman.service") })
			}
		}
		if err := errors.Join(g.Wait(), lab.Sleep(ctx, listingRest)); err != nil {
			return 0, err
		}
		return sample(ctx)
	}
}

// command times a command on the master, from the start of its process to its exit.
func (h *household) command(args string) sampler {
	script := "began=${EPOCHREALTIME/./}; piccolo " + args + " >/dev/null; echo $((${EPOCHREALTIME/./} - began))"
	return func(ctx context.Context) (time.Duration, error) {
		out, err := h.lab.Run(ctx, nil, "exec", h.master().Name, "--", "env", "LC_ALL=C", "bash", "-ec", script)
		if err != nil {
			return 0, err
		}
		microseconds, err := strconv.Atoi(strings.TrimSpace(out))
		return time.Duration(microseconds) * time.Microsecond, err
	}
}

// request times a request from the LAN, on a new TLS connection, to the last byte of its response.
func (h *household) request(path string) sampler {
	return func(ctx context.Context) (time.Duration, error) {
		web, err := h.tls(waitLimit)
		if err != nil {
			return 0, err
		}
		defer web.CloseIdleConnections()
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, masterURL+"/api/v1"+path, nil)
		if err != nil {
			return 0, err
		}
		r.Header.Set("Authorization", "Bearer "+h.admin)
		began := time.Now()
		response, err := web.Do(r)
		if err != nil {
			return 0, err
		}
		body, err := io.ReadAll(response.Body)
		took := time.Since(began)
		if err == nil && response.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s: %.200s", response.Status, body)
		}
		return took, errors.Join(err, response.Body.Close())
	}
}
