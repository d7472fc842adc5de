package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// system is an orchestrator under comparison. The methods that return a shell script return what a user would type.
type system interface {
	fmt.Stringer
	// engine is the command of the container engine.
	engine() string
	// install prepares a board for create or join. It is not timed.
	install(ctx context.Context, c *testbed, b *board) error
	// create starts the cluster on the first board, and returns the system's version.
	create(ctx context.Context, c *testbed) (string, error)
	// join includes the start of the daemons, whose systemd units are listed by units.
	join() string
	units() string
	// ready asks the first board's API whether a node is ready.
	ready(ctx context.Context, c *testbed, node string) (bool, error)
	deploy(s peerService) string
	remove(name string) string
}

// peerService runs the test images' web server.
type peerService struct {
	name, image string
	// replicas is 0 for one on each board.
	replicas int
	// The service runs on the boards whose name is ("==") or is not ("!=") board. An empty operator allows all.
	operator, board string
	// port is published, unless it is 0.
	port int
	// host is the name of a website. Only Piccolo has them.
	host string
	// eager sets Piccolo's move_after to 0.
	eager bool
	// logging replaces the web server by a program that logs a line every 5 s.
	logging bool
}

func (s peerService) command() string {
	if s.logging {
		return "worker"
	}
	return "web"
}

// previousName is the name of the earlier release among the systems.
const previousName = "Previous release"

type piccoloSystem struct {
	token string
	// previous is the binary of an earlier release, or empty for the one under test.
	previous string
}

func (p *piccoloSystem) String() string {
	if p.previous != "" {
		return previousName
	}
	return "Piccolo"
}

func (*piccoloSystem) units() string  { return "piccolo" }
func (*piccoloSystem) engine() string { return "podman" }

func (*piccoloSystem) install(context.Context, *testbed, *board) error { return nil }

func (p *piccoloSystem) create(ctx context.Context, c *testbed) (string, error) {
	version, err := c.sh(ctx, c.boards[0], "piccolo init >/dev/null; echo $(piccolo --version | head -n 1), $(podman --version)")
	if err != nil {
		return "", err
	}
	tokens, err := c.boards[0].JoinTokens(ctx)
	p.token = tokens[topology.RoleSub]
	return version, err
}

func (p *piccoloSystem) join() string {
	return "piccolo join " + lab.FirstAddress + " --token " + p.token
}

func (*piccoloSystem) ready(ctx context.Context, c *testbed, node string) (bool, error) {
	nodes, err := c.boards[0].api.Nodes(ctx)
	ready := func(n topology.Node) bool { return n.Name == node && n.Status == topology.StatusReady }
	return slices.ContainsFunc(nodes.Value, ready), err
}

func (*piccoloSystem) deploy(s peerService) string {
	lines := []string{"image: " + s.image, "command: [" + s.command() + "]"}
	if s.port != 0 {
		lines = append(lines, fmt.Sprintf(`ports: ["%d:8080"]`, s.port))
	}
	if s.host != "" {
		lines = append(lines, fmt.Sprintf("x-piccolo: {host: %s, port: 8080}", s.host))
	}
	if s.eager {
		lines = append(lines, "x-piccolo: {move_after: 0s}")
	}
	if s.replicas == 0 {
		lines = append(lines, "deploy:", "  mode: global")
	} else {
		lines = append(lines, "deploy:", fmt.Sprintf("  replicas: %d", s.replicas))
	}
	if s.operator != "" {
		lines = append(lines, fmt.Sprintf("  placement: {constraints: [node.hostname%s%s]}", s.operator, s.board))
	}
	return fmt.Sprintf("piccolo deploy --detach -p %s -f - <<'END'\nservices:\n  web:\n    %s\nEND", s.name, strings.Join(lines, "\n    "))
}

func (*piccoloSystem) remove(name string) string { return "piccolo app rm " + name }

type swarmSystem struct{ token string }

// startDocker starts Docker now and at each boot.
const startDocker = `mkdir -p /etc/docker
echo '{"insecure-registries": ["` + registryAddress + `"]}' >/etc/docker/daemon.json
systemctl enable --quiet --now containerd docker
`

func (*swarmSystem) String() string { return "Swarm" }
func (*swarmSystem) engine() string { return "docker" }
func (*swarmSystem) units() string  { return "containerd docker" }

func (*swarmSystem) install(ctx context.Context, c *testbed, b *board) error {
	_, err := c.sh(ctx, b, startDocker)
	return err
}

func (w *swarmSystem) create(ctx context.Context, c *testbed) (version string, err error) {
	if w.token, err = c.sh(ctx, c.boards[0], "docker swarm init >/dev/null; docker swarm join-token --quiet worker"); err != nil {
		return "", err
	}
	return c.sh(ctx, c.boards[0], "docker --version")
}

func (w *swarmSystem) join() string {
	return "systemctl start containerd docker; docker swarm join --token " + w.token + " " + lab.FirstAddress
}

func (*swarmSystem) ready(ctx context.Context, c *testbed, node string) (bool, error) {
	type swarmNode struct {
		Description struct{ Hostname string }
		Status      struct{ State string }
	}
	var nodes []swarmNode
	err := getJSON(ctx, unixClient(c.boards[0].path("/run/docker.sock"), time.Second), "http://docker/nodes", &nodes)
	ready := func(n swarmNode) bool { return n.Description.Hostname == node && n.Status.State == "ready" }
	return slices.ContainsFunc(nodes, ready), err
}

// deploy publishes a port in host mode. That is faster than the routing mesh, and works on kernels without IPVS.
func (*swarmSystem) deploy(s peerService) string {
	command := "docker service create --detach --no-resolve-image --name " + s.name
	if s.port != 0 {
		command += fmt.Sprintf(" --publish mode=host,published=%d,target=8080", s.port)
	}
	if s.replicas == 0 {
		command += " --mode global"
	} else {
		command += fmt.Sprintf(" --replicas %d", s.replicas)
	}
	if s.operator != "" {
		command += " --constraint node.hostname" + s.operator + s.board
	}
	return command + " " + s.image + " " + s.command()
}

func (*swarmSystem) remove(name string) string { return "docker service rm " + name }

type nomadSystem struct{ program string }

// nomadSetup takes the board's address and its server block. Nomad looks for no cloud metadata, Consul, Vault
// or updates, and keeps the test images, which it could not pull again.
const nomadSetup = `cat >/etc/nomad.hcl <<'END'
data_dir = "/var/lib/nomad"
disable_update_check = true
advertise {
  http = "%[1]s"
  rpc = "%[1]s"
  serf = "%[1]s"
}
%[2]s
client {
  enabled = true
  servers = ["` + lab.FirstAddress + `"]
  network_interface = "eth0"
  options = { "fingerprint.allowlist" = "arch,bridge,cgroup,cpu,host,memory,network,nomad,signal,storage" }
}
consul {
  address = "unix:///run/no-consul"
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}
plugin "docker" {
  config {
    gc { image = false }
  }
}
END
cat >/etc/systemd/system/nomad.service <<'END'
[Unit]
After=docker.service
[Service]
ExecStart=/usr/local/bin/nomad agent -config /etc/nomad.hcl
KillMode=process
KillSignal=SIGINT
Restart=on-failure
TasksMax=infinity
[Install]
WantedBy=multi-user.target
END
systemctl enable --quiet nomad
dd of=/usr/local/bin/nomad oflag=nocache conv=notrunc,fdatasync count=0 status=none
`

func (nomadSystem) String() string { return "Nomad" }
func (nomadSystem) engine() string { return "docker" }
func (nomadSystem) units() string  { return "containerd docker nomad" }

func (n nomadSystem) install(ctx context.Context, c *testbed, b *board) error {
	if err := b.receive(ctx, n.program, "/usr/local/bin/nomad"); err != nil {
		return err
	}
	server := ""
	if b == c.boards[0] {
		server = "server {\nenabled = true\nbootstrap_expect = 1\n}"
	}
	_, err := c.sh(ctx, b, startDocker+fmt.Sprintf(nomadSetup, b.Address, server))
	return err
}

func (n nomadSystem) create(ctx context.Context, c *testbed) (string, error) {
	return c.sh(ctx, c.boards[0], n.join()+"; nomad version | head -n 1")
}

func (nomadSystem) join() string { return "systemctl start containerd docker nomad" }

func (nomadSystem) ready(ctx context.Context, c *testbed, node string) (bool, error) {
	type nomadNode struct{ Name, Status string }
	var nodes []nomadNode
	err := getJSON(ctx, c.lab.Web(time.Second), "http://"+lab.FirstAddress+":4646/v1/nodes", &nodes)
	return slices.Contains(nodes, nomadNode{node, "ready"}), err
}

func (nomadSystem) deploy(s peerService) string {
	kind, group, ports := "system", "", ""
	if s.replicas > 0 {
		kind, group = "service", fmt.Sprintf("count = %d\n", s.replicas)
	}
	if s.operator != "" {
		group += fmt.Sprintf("constraint {\nattribute = \"${node.unique.name}\"\noperator = %q\nvalue = %q\n}\n", s.operator, s.board)
	}
	if s.port != 0 {
		group += fmt.Sprintf("network {\nport \"http\" {\nstatic = %d\nto = 8080\n}\n}\n", s.port)
		ports = `"http"`
	}
	return fmt.Sprintf(`nomad job run -detach - <<'END'
job %q {
  type = %q
  group "web" {
    %s
    task "web" {
      driver = "docker"
      config {
        image = %q
        args = [%q]
        ports = [%s]
      }
    }
  }
}
END`, s.name, kind, group, s.image, s.command(), ports)
}

func (nomadSystem) remove(name string) string { return "nomad job stop -detach -purge " + name }

func getJSON(ctx context.Context, web *http.Client, url string, into any) error {
	defer web.CloseIdleConnections()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	res, err := web.Do(r)
	if err != nil {
		return err
	}
	return errors.Join(json.NewDecoder(res.Body).Decode(into), res.Body.Close())
}
