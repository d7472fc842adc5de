package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

const (
	gossipPort = 7946
	// startTime is how long a simulated container is Starting.
	startTime = 300 * time.Millisecond
)

// lanHost opens sockets at one of the switch's addresses. It implements gossip.Network.
type lanHost struct {
	namespace string
	ip        netip.Addr
}

// inNamespace opens a socket in a network namespace.
func inNamespace[T any](namespace string, open func() (T, error)) (socket T, err error) {
	var wg sync.WaitGroup
	wg.Go(func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		var fd int
		if fd, err = unix.Open(namespace, unix.O_RDONLY|unix.O_CLOEXEC, 0); err != nil {
			return
		}
		if err = errors.Join(unix.Setns(fd, unix.CLONE_NEWNET), unix.Close(fd)); err == nil {
			socket, err = open()
		}
	})
	wg.Wait()
	return socket, err
}

func (h lanHost) ListenPacket(at netip.AddrPort) (net.PacketConn, error) {
	return inNamespace(h.namespace, func() (net.PacketConn, error) { return net.ListenPacket("udp", at.String()) })
}

func (h lanHost) Listen(at netip.AddrPort) (net.Listener, error) {
	return lab.ListenIn(h.namespace, at.String())
}

func (h lanHost) Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	if to.Addr().String() != lab.FirstAddress { // full syncs between all the gossip members would overload this process
		return nil, errors.New("simulated subs connect only to the master")
	}
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: h.ip.AsSlice()}}
	return inNamespace(h.namespace, func() (net.Conn, error) { return d.DialContext(ctx, "tcp", to.String()) })
}

func (lanHost) Interface(netip.Addr) gossip.Interface { return gossip.Interface{} }

// connect returns a gRPC connection to the master, with the settings of a real agent.
func (h lanHost) connect(config *tls.Config) (*grpc.ClientConn, error) {
	master := netip.MustParseAddrPort(lab.FirstAddress + ":7443")
	return grpc.NewClient("passthrough:///"+master.String(),
		grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return h.Dial(ctx, master) }),
		grpc.WithStaticStreamWindowSize(1<<20), grpc.WithStaticConnWindowSize(1<<20),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: waitLimit}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(16<<20)),
	)
}

// agent is a simulated sub. It has its own key, address, gRPC session and gossip member, but no containers and no tunnel.
type agent struct {
	lanHost
	name string
	tls  *tls.Config
	mesh *gossip.Mesh
	rpc  piccolov1.NodeAgentServiceClient
	// report belongs to the goroutine of plans once the agent runs.
	report workload.Report
	// applied is the revision of the plan, and beats counts the heartbeats whose relayed plans have been fetched.
	applied, beats atomic.Int64
	// paused makes the agent fetch no plans.
	paused atomic.Bool
	// planned and beat wake plans and heartbeats.
	planned, beat chan struct{}
}

// register creates the agent's key in dir and joins the cluster.
func (a *agent) register(ctx context.Context, dir string, token auth.Token) error {
	identity, err := pki.CreateKey(dir)
	if err != nil {
		return err
	}
	csr, err1 := identity.CSR()
	key, err2 := identity.PublicKey()
	clock, err3 := pki.NewClock(pki.ClockOptions{})
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	tunnelKey := sha256.Sum256(key)
	a.report = workload.Report{
		Node: identity.ID(), Complete: true, Key: key, TunnelKey: tunnelKey[:], Format: topology.Format,
		Resources: topology.Resources{CPU: 4, Memory: 4096, Disk: 32}, Platform: topology.Platform{OS: "linux", Arch: runtime.GOARCH},
		Version: "simulated", PodmanVersion: "5.4.2", Networks: []string{"podman"},
	}
	config, _, err := pki.EnrolTLS(token.Fingerprint, clock)
	if err != nil {
		return err
	}
	conn, err := a.connect(config)
	if err != nil {
		return err
	}
	r := a.report
	reply, err := piccolov1.NewNodeAgentServiceClient(conn).RegisterNode(ctx, piccolov1.FromRegistration(workload.Registration{
		NodeID: r.Node, Name: a.name, Hostname: a.name, IP: a.ip.String(), Role: topology.RoleSub, Token: token.Reveal(), CSR: csr,
		Resources: r.Resources, Platform: r.Platform, Version: r.Version, Format: r.Format, GossipPort: gossipPort, Time: time.Now(),
	}))
	if err := errors.Join(err, conn.Close()); err != nil {
		return err
	}
	admission, err := reply.Admission()
	if err != nil {
		return err
	}
	return a.admitted(identity, clock, admission)
}

// admitted prepares the agent's TLS configuration and gossip member.
func (a *agent) admitted(identity *pki.Identity, clock *pki.Clock, admission workload.Admission) error {
	if err := identity.SaveCertificate(admission.Certificate, admission.CA); err != nil {
		return err
	}
	source, err1 := pki.NewSource(identity, clock)
	keyring, err2 := masterconn.GossipKeyring(admission.Keyring)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	a.tls, err1 = pki.ClientTLS(pki.ClientOptions{Source: source, Clock: clock})
	a.mesh, err2 = gossip.New(gossip.Options{
		ID: identity.ID(), Bind: netip.AddrPortFrom(a.ip, gossipPort), Keyring: keyring, Network: a.lanHost,
		Profile: gossip.ProfileWAN, // 200 members with the beats of a LAN would overload the machine
		Meta:    gossip.Meta{Role: string(topology.RoleSub), Epoch: 1},
	})
	return errors.Join(err1, err2)
}

// run holds one session until ctx is done or a call fails.
func (a *agent) run(ctx context.Context) error {
	conn, err := a.connect(a.tls)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // the session's error matters
	a.rpc = piccolov1.NewNodeAgentServiceClient(conn)
	a.applied.Store(0) // each session begins with a report
	g, ctx := errgroup.WithContext(ctx)
	stream, err := a.rpc.Attach(ctx, grpc.WaitForReady(true)) // a handshake may time out when all agents start
	if err != nil {
		return err
	}
	id := a.report.Node
	hello := piccolov1.FromHello(workload.Hello{
		Node: id, Instance: "1", IP: a.ip.String(), GossipPort: gossipPort, Version: a.report.Version, Format: topology.Format, Time: time.Now(),
	})
	if err := stream.Send(&piccolov1.AgentMessage{Message: &piccolov1.AgentMessage_Hello{Hello: hello}}); err != nil {
		return err
	}
	if _, err := stream.Recv(); err != nil { // the first notice confirms the session
		return err
	}
	g.Go(func() error { return a.heartbeats(ctx, id) })
	g.Go(func() error { return a.plans(ctx) })
	g.Go(func() error {
		for {
			m, err := stream.Recv()
			if ping := m.GetPing(); ping != 0 {
				err = stream.Send(piccolov1.FromAnswer(workload.Answer{Pong: ping}))
			}
			if query := m.GetStatsQuery(); query != 0 {
				err = stream.Send(piccolov1.FromAnswer(workload.Answer{Stats: &workload.StatsAnswer{Query: query}}))
			}
			if err != nil {
				return err
			}
			if m.GetOpen() != nil {
				g.Go(func() error {
					_ = answerStream(ctx, a.rpc, id, *m.Notice().Open) // the master notices a missing answer
					return nil
				})
			}
			if m.GetPlanRevision() != 0 && !a.paused.Load() {
				wake.Up(a.planned)
			}
		}
	})
	return g.Wait()
}

// heartbeats sends the heartbeats, and fetches the plans that the node should relay.
func (a *agent) heartbeats(ctx context.Context, id string) error {
	have, fetched := map[string]int64{}, int64(0)
	for {
		usage := topology.Usage{At: time.Now(), CPUPercent: 5, Load1: 0.2, MemoryUsed: 500, MemoryAvailable: 3500, DiskUsedPercent: 20}
		reply, err := a.rpc.Heartbeat(ctx, piccolov1.FromHeartbeat(workload.Heartbeat{Node: id, Usage: usage, AppliedRevision: a.applied.Load()}))
		if err != nil {
			return err
		}
		if newest := reply.Reply().NewestPlan; newest != fetched && !a.paused.Load() {
			plans, err := a.rpc.FetchPlans(ctx, &piccolov1.FetchPlansRequest{NodeId: id, Have: have})
			for _, sealed := range plans.GetLetters() {
				var header struct {
					Node     string
					Revision int64
				}
				start, _, _ := bytes.Cut(sealed, []byte(`,"sealed":`)) // the rest is large
				err = errors.Join(err, json.Unmarshal(append(start, '}'), &header))
				have[header.Node] = header.Revision
			}
			if err != nil {
				return err
			}
			if !plans.GetMore() {
				fetched = newest
			}
		}
		a.beats.Add(1)
		select {
		case <-a.beat:
		case <-time.After(topology.DefaultHeartbeatInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// plans fetches and applies each new plan.
func (a *agent) plans(ctx context.Context) error {
	for {
		reply, err := a.rpc.ReceiveConfig(ctx, &piccolov1.ConfigRequest{NodeId: a.report.Node, AppliedRevision: a.applied.Load(), Format: topology.Format})
		if err != nil {
			return err
		}
		if reply.GetPlan() == nil {
			select {
			case <-a.planned:
				continue
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		reply.Plan.Network = nil // decoding it would take CPU from the master
		plan, err := reply.Plan.ToPlan()
		if err != nil {
			return err
		}
		if err := a.apply(ctx, plan); err != nil {
			return err
		}
	}
}

// apply reports each new instance as Starting, and then as Healthy.
func (a *agent) apply(ctx context.Context, plan workload.Plan) error {
	first, since := a.applied.Swap(plan.Revision) == 0, map[string]time.Time{}
	wake.Up(a.beat)
	for _, s := range a.report.Instances {
		since[s.ID] = s.Since
	}
	r, starting := &a.report, false
	r.Instances, r.Containers = nil, nil
	r.Volumes = workload.MountedVolumes(plan.Instances)
	for _, i := range plan.Instances {
		at, state := since[i.ID], workload.StateHealthy
		if at.IsZero() {
			at, state, starting = time.Now(), workload.StateStarting, true
		}
		id := fmt.Sprintf("%x", sha256.Sum256([]byte(i.ID)))
		r.Instances = append(r.Instances, workload.InstanceStatus{
			ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision, Image: i.Spec.Image,
			State: state, Since: at, StartedAt: &at, Container: id, HealthyWithin: new(topology.Duration(time.Minute)),
		})
		r.Containers = append(r.Containers, workload.Container{
			ID: id, Name: i.ID, Image: i.Spec.Image, State: "running", CreatedAt: at, StartedAt: &at, Labels: map[string]string{
				workload.LabelCluster: r.Node, workload.LabelApp: i.App, workload.LabelService: i.Service, workload.LabelSlot: i.Slot,
				workload.LabelInstance: i.ID, workload.LabelHash: id[:12], workload.LabelRevision: fmt.Sprint(i.Revision),
			},
		})
	}
	if !first && !starting && len(since) == len(r.Instances) {
		return nil
	}
	if _, err := a.rpc.ReportStatus(ctx, piccolov1.FromReport(*r)); err != nil || !starting {
		return err
	}
	if err := lab.Sleep(ctx, startTime); err != nil {
		return err
	}
	for i := range r.Instances {
		r.Instances[i].State = workload.StateHealthy
	}
	_, err := a.rpc.ReportStatus(ctx, piccolov1.FromReport(*r))
	return err
}
