package piccolov1

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// FromRegistration converts r to its wire form.
func FromRegistration(r workload.Registration) *NodeRegistrationRequest {
	x := &NodeRegistrationRequest{
		NodeId:      r.NodeID,
		Hostname:    r.Hostname,
		IpAddress:   r.IP,
		Role:        string(r.Role),
		Resources:   fromResources(r.Resources),
		Credentials: &Credentials{Token: r.Token, Csr: r.CSR, Proof: r.Proof},
		Name:        r.Name,
		Platform:    fromPlatform(r.Platform),
		Labels:      r.Labels,
		Version:     r.Version,
		MachineId:   r.MachineID,
		GossipPort:  count(r.GossipPort),
		ApiPort:     count(r.APIPort),
		Time:        fromTime(r.Time),
		Epoch:       FromEpoch(r.Epoch),
		Format:      count(r.Format),
		Serial:      r.Hardware.Serial,
		Macs:        r.Hardware.MACs,
	}
	for _, f := range r.Readiness {
		x.Readiness = append(x.Readiness, &Finding{
			Check:    f.Check,
			Severity: string(f.Severity),
			Found:    f.Found,
			Mend:     f.Mend,
		})
	}
	return x
}

// Registration converts x from its wire form. It fails if a port is out of range.
func (x *NodeRegistrationRequest) Registration() (workload.Registration, error) {
	gossip, err := port("gossip_port", x.GetGossipPort())
	if err != nil {
		return workload.Registration{}, err
	}
	api, err := port("api_port", x.GetApiPort())
	if err != nil {
		return workload.Registration{}, err
	}
	r := workload.Registration{
		NodeID:     x.GetNodeId(),
		Name:       x.GetName(),
		Hostname:   x.GetHostname(),
		IP:         x.GetIpAddress(),
		Role:       topology.Role(x.GetRole()),
		Token:      x.GetCredentials().GetToken(),
		CSR:        x.GetCredentials().GetCsr(),
		Proof:      x.GetCredentials().GetProof(),
		Resources:  x.GetResources().resources(),
		Platform:   x.GetPlatform().platform(),
		Labels:     x.GetLabels(),
		Version:    x.GetVersion(),
		MachineID:  x.GetMachineId(),
		GossipPort: gossip,
		APIPort:    api,
		Time:       toTime(x.GetTime()),
		Epoch:      x.GetEpoch().ToEpoch(),
		Format:     int(x.GetFormat()),
		Hardware:   topology.Hardware{Serial: x.GetSerial(), MACs: x.GetMacs()},
	}
	for _, f := range x.GetReadiness() {
		r.Readiness = append(r.Readiness, workload.Finding{
			Check:    f.GetCheck(),
			Severity: workload.Severity(f.GetSeverity()),
			Found:    f.GetFound(),
			Mend:     f.GetMend(),
		})
	}
	return r, nil
}

// FromAdmission converts a to a registration response.
func FromAdmission(a workload.Admission) *NodeRegistrationResponse {
	x := &NodeRegistrationResponse{
		NodeId: a.NodeID, Name: a.Name, Status: string(a.Status), Certificate: a.Certificate, Ca: a.CA,
		RetryAfter: durationpb.New(a.RetryAfter), MasterTime: fromTime(a.MasterTime),
	}
	if a.Status == topology.StatusPending {
		x.Message = "waiting for an administrator's approval"
		return x
	}
	x.Keyring = &Keyring{Keys: a.Keyring.Keys}
	x.View = FromView(a.View)
	x.Plan = FromPlan(a.Plan)
	return x
}

// Admission converts x from its wire form.
func (x *NodeRegistrationResponse) Admission() (workload.Admission, error) {
	plan, err := x.GetPlan().ToPlan()
	return workload.Admission{
		NodeID: x.GetNodeId(), Name: x.GetName(), Status: topology.NodeStatus(x.GetStatus()),
		Certificate: x.GetCertificate(), CA: x.GetCa(), Keyring: workload.Keyring{Keys: x.GetKeyring().GetKeys()},
		View: x.GetView().ToView(), Plan: plan,
		RetryAfter: x.GetRetryAfter().AsDuration(), MasterTime: toTime(x.GetMasterTime()),
	}, err
}

// FromReport converts r to its wire form.
func FromReport(r workload.Report) *StatusReport {
	x := &StatusReport{
		NodeId: r.Node, Status: "ok", Sequence: r.Sequence, At: fromTime(r.At), Complete: r.Complete,
		Resources: fromResources(r.Resources), Platform: fromPlatform(r.Platform), Version: r.Version,
		PodmanVersion: r.PodmanVersion, Format: count(r.Format),
		// Metrics is for clients of the published contract. It holds only values that rarely change; heartbeats carry
		// live usage.
		Metrics: map[string]string{
			"cpu_cores":  strconv.Itoa(r.Resources.CPU),
			"memory_mb":  strconv.Itoa(r.Resources.Memory),
			"disk_gb":    strconv.Itoa(r.Resources.Disk),
			"containers": strconv.Itoa(len(r.Containers)),
		},
	}
	for _, c := range r.Conditions {
		x.Conditions = append(x.Conditions, string(c))
	}
	if len(x.Conditions) > 0 {
		x.Status = strings.Join(x.Conditions, ",")
	}
	for _, c := range r.Containers {
		x.Containers = append(x.Containers, fromContainer(c))
	}
	for _, a := range r.Alerts {
		x.Alerts = append(x.Alerts, &AlertInfo{
			Id:       a.ID,
			Kind:     a.Kind,
			Severity: string(a.Severity),
			Message:  a.Message,
			Hint:     a.Hint,
			RaisedAt: fromTime(a.RaisedAt),
		})
	}
	for _, i := range r.Instances {
		x.Instances = append(x.Instances, fromInstance(i))
	}
	x.Devices = r.Devices
	x.Volumes = r.Volumes
	x.Networks = r.Networks
	x.Subnets = r.Subnets
	x.Key = r.Key
	x.TunnelKey = r.TunnelKey
	x.Lans = r.LANs
	x.Addresses = r.Addresses
	x.Slot = uint32(r.Slot)
	x.Shares = r.Shares
	x.Features = convertValues[[]byte](r.Features)
	if u := r.Upgrade; u != nil {
		x.Upgrade = &UpgradeProgress{Id: u.ID, State: string(u.State), Message: u.Message}
	}
	return x
}

// Report converts x from its wire form. An unknown condition from a newer node becomes ReadinessFailed, because any
// condition means that the node is not ready.
func (x *StatusReport) Report() (workload.Report, error) {
	r := workload.Report{
		Node:          x.GetNodeId(),
		Sequence:      x.GetSequence(),
		At:            toTime(x.GetAt()),
		Complete:      x.GetComplete(),
		Resources:     x.GetResources().resources(),
		Platform:      x.GetPlatform().platform(),
		Version:       x.GetVersion(),
		PodmanVersion: x.GetPodmanVersion(),
		Format:        int(x.GetFormat()),
		Conditions:    topology.Reasons{},
	}
	for _, s := range x.GetConditions() {
		c, err := topology.ParseReason(s)
		if err != nil {
			c = topology.ReasonReadinessFailed
		}
		r.Conditions = r.Conditions.With(c)
	}
	for _, c := range x.GetContainers() {
		container, err := c.container()
		if err != nil {
			return r, err
		}
		r.Containers = append(r.Containers, container)
	}
	for _, a := range x.GetAlerts() {
		r.Alerts = append(r.Alerts, workload.Alert{
			ID: a.GetId(), Kind: a.GetKind(), Node: r.Node, Severity: workload.Severity(a.GetSeverity()),
			Message: a.GetMessage(), Hint: a.GetHint(), RaisedAt: toTime(a.GetRaisedAt()),
		})
	}
	for _, i := range x.GetInstances() {
		r.Instances = append(r.Instances, i.status())
	}
	r.Devices = x.GetDevices()
	r.Volumes = x.GetVolumes()
	r.Networks = x.GetNetworks()
	r.Subnets = x.GetSubnets()
	r.Key = x.GetKey()
	r.TunnelKey = x.GetTunnelKey()
	r.LANs = x.GetLans()
	r.Addresses = x.GetAddresses()
	r.Slot = int(x.GetSlot())
	r.Shares = x.GetShares()
	r.Features = convertValues[json.RawMessage](x.GetFeatures())
	if u := x.GetUpgrade(); u != nil {
		r.Upgrade = &upgradeplan.UpgradeProgress{
			ID:      u.GetId(),
			State:   upgradeplan.StepState(u.GetState()),
			Message: u.GetMessage(),
		}
	}
	return r, nil
}

func fromContainer(c workload.Container) *ContainerStatus {
	x := &ContainerStatus{
		Id: c.ID, Name: c.Name, Image: c.Image, State: c.State, Health: c.Health, ExitCode: int32(c.ExitCode),
		Restarts: count(c.Restarts), CreatedAt: fromTime(c.CreatedAt), StartedAt: fromTimePtr(c.StartedAt),
		FinishedAt: fromTimePtr(c.FinishedAt), Labels: c.Labels,
	}
	for _, p := range c.Ports {
		x.Ports = append(x.Ports, &Port{
			HostIp:        p.HostIP,
			HostPort:      count(p.HostPort),
			ContainerPort: count(p.ContainerPort),
			Protocol:      p.Protocol,
		})
	}
	return x
}

func (x *ContainerStatus) container() (workload.Container, error) {
	c := workload.Container{
		ID:         x.GetId(),
		Name:       x.GetName(),
		Image:      x.GetImage(),
		State:      x.GetState(),
		Health:     x.GetHealth(),
		ExitCode:   int(x.GetExitCode()),
		Restarts:   int(x.GetRestarts()),
		CreatedAt:  toTime(x.GetCreatedAt()),
		StartedAt:  toTimePtr(x.GetStartedAt()),
		FinishedAt: toTimePtr(x.GetFinishedAt()),
		Labels:     x.GetLabels(),
		Ports:      []workload.Port{},
	}
	for _, p := range x.GetPorts() {
		host, err := port("host_port", p.GetHostPort())
		if err != nil {
			return c, err
		}
		inner, err := port("container_port", p.GetContainerPort())
		if err != nil {
			return c, err
		}
		c.Ports = append(c.Ports, workload.Port{
			HostIP:        p.GetHostIp(),
			HostPort:      host,
			ContainerPort: inner,
			Protocol:      p.GetProtocol(),
		})
	}
	return c, nil
}

// FromView converts v to its wire form. It omits AsOf, which the receiver sets.
func FromView(v workload.View) *View {
	x := &View{ClusterId: v.ClusterID, ClusterName: v.ClusterName, Revision: v.Revision, Epoch: FromEpoch(v.Epoch)}
	if c := v.Config; c != (topology.Config{}) {
		x.Config = &ClusterConfig{
			HeartbeatInterval: durationpb.New(time.Duration(c.HeartbeatInterval)),
			LogLevel:          c.LogLevel,
			Approval:          string(c.Approval),
			Masters:           count(c.Masters),
			ReplaceAfter:      durationpb.New(time.Duration(c.ReplaceAfter)),
			AcmeDirectory:     c.ACMEDirectory,
			LogStorage:        c.LogStorage,
		}
		if c.Logs.To != "" {
			x.Config.Logs, _ = json.Marshal(c.Logs) // cannot fail
		}
	}
	for _, n := range v.Nodes {
		i := &NodeInfo{
			Id:            n.ID,
			Name:          n.Name,
			Ip:            n.IP,
			Role:          string(n.Role),
			Status:        string(n.Status),
			Resources:     fromResources(n.Resources),
			Labels:        n.Labels,
			Version:       n.Version,
			Platform:      fromPlatform(n.Platform),
			GossipPort:    count(n.GossipPort),
			ApiPort:       count(n.APIPort),
			CreatedAt:     fromTime(n.CreatedAt),
			StatusSince:   fromTime(n.StatusSince),
			LastHeartbeat: fromTimePtr(n.LastHeartbeat),
			Seat:          string(n.Seat),
			LostSince:     fromTimePtr(n.LostSince),
			RoleReason:    n.RoleReason,
			Format:        count(n.Format),
			TunnelIp:      n.TunnelIP,
		}
		for _, r := range n.Reasons {
			i.Reasons = append(i.Reasons, string(r))
		}
		x.Nodes = append(x.Nodes, i)
	}
	return x
}

// ToView converts x from its wire form, ignoring fields added by newer masters.
func (x *View) ToView() workload.View {
	v := workload.View{
		ClusterID:   x.GetClusterId(),
		ClusterName: x.GetClusterName(),
		Revision:    x.GetRevision(),
		Epoch:       x.GetEpoch().ToEpoch(),
	}
	if c := x.GetConfig(); c != nil {
		v.Config = topology.Config{
			HeartbeatInterval: topology.Duration(c.GetHeartbeatInterval().AsDuration()),
			LogLevel:          c.GetLogLevel(),
			Approval:          topology.Approval(c.GetApproval()),
			Masters:           int(c.GetMasters()),
			ReplaceAfter:      topology.Duration(c.GetReplaceAfter().AsDuration()),
			ACMEDirectory:     c.GetAcmeDirectory(),
			LogStorage:        c.GetLogStorage(),
		}
		_ = json.Unmarshal(c.GetLogs(), &v.Config.Logs) // on error there is no log target
	}
	for _, i := range x.GetNodes() {
		n := topology.Node{
			ID:            i.GetId(),
			Name:          i.GetName(),
			IP:            i.GetIp(),
			Role:          topology.Role(i.GetRole()),
			Status:        topology.NodeStatus(i.GetStatus()),
			Reasons:       topology.Reasons{},
			Resources:     i.GetResources().resources(),
			Labels:        i.GetLabels(),
			Version:       i.GetVersion(),
			Platform:      i.GetPlatform().platform(),
			GossipPort:    int(i.GetGossipPort()),
			APIPort:       int(i.GetApiPort()),
			CreatedAt:     toTime(i.GetCreatedAt()),
			StatusSince:   toTime(i.GetStatusSince()),
			LastHeartbeat: toTimePtr(i.GetLastHeartbeat()),
			Seat:          topology.Seat(i.GetSeat()),
			LostSince:     toTimePtr(i.GetLostSince()),
			RoleReason:    i.GetRoleReason(),
			Format:        int(i.GetFormat()),
			TunnelIP:      i.GetTunnelIp(),
		}
		if n.Labels == nil {
			n.Labels = map[string]string{}
		}
		for _, r := range i.GetReasons() {
			n.Reasons = n.Reasons.With(topology.Reason(r))
		}
		v.Nodes = append(v.Nodes, n)
	}
	return v
}

// FromHello converts h to its wire form.
func FromHello(h workload.Hello) *Hello {
	return &Hello{
		NodeId:          h.Node,
		Instance:        h.Instance,
		MachineId:       h.MachineID,
		IpAddress:       h.IP,
		GossipPort:      count(h.GossipPort),
		ApiPort:         count(h.APIPort),
		Version:         h.Version,
		AppliedRevision: h.AppliedRevision,
		Time:            fromTime(h.Time),
		Epoch:           FromEpoch(h.Epoch),
		Format:          count(h.Format),
	}
}

// ToHello converts the first message of a session from its wire form.
func (x *Hello) ToHello() (workload.Hello, error) {
	gossip, err := port("gossip_port", x.GetGossipPort())
	if err != nil {
		return workload.Hello{}, err
	}
	api, err := port("api_port", x.GetApiPort())
	return workload.Hello{
		Node:            x.GetNodeId(),
		Instance:        x.GetInstance(),
		MachineID:       x.GetMachineId(),
		IP:              x.GetIpAddress(),
		GossipPort:      gossip,
		APIPort:         api,
		Version:         x.GetVersion(),
		AppliedRevision: x.GetAppliedRevision(),
		Time:            toTime(x.GetTime()),
		Epoch:           x.GetEpoch().ToEpoch(),
		Format:          int(x.GetFormat()),
	}, err
}

// FromNotice converts n to its wire form.
func FromNotice(n workload.Notice) *MasterMessage {
	switch {
	case n.View != nil:
		return &MasterMessage{Message: &MasterMessage_View{FromView(*n.View)}}
	case n.Keyring != nil:
		return &MasterMessage{Message: &MasterMessage_Keyring{&Keyring{Keys: n.Keyring.Keys}}}
	case n.StatsQuery != 0:
		return &MasterMessage{Message: &MasterMessage_StatsQuery{n.StatsQuery}}
	case n.Ping != 0:
		return &MasterMessage{Message: &MasterMessage_Ping{n.Ping}}
	case n.Removed != "":
		return &MasterMessage{Message: &MasterMessage_Removed{n.Removed}}
	case n.Hold != 0:
		return &MasterMessage{Message: &MasterMessage_Hold{n.Hold}}
	case n.Open != nil:
		return &MasterMessage{
			Message: &MasterMessage_Open{&Open{Id: n.Open.ID, Request: FromStreamRequest(n.Open.Request)}},
		}
	}
	return &MasterMessage{Message: &MasterMessage_PlanRevision{n.PlanRevision}}
}

// Notice converts x from its wire form. An unknown message type yields an empty notice.
func (x *MasterMessage) Notice() workload.Notice {
	switch m := x.GetMessage().(type) {
	case *MasterMessage_View:
		return workload.Notice{View: new(m.View.ToView())}
	case *MasterMessage_Keyring:
		return workload.Notice{Keyring: &workload.Keyring{Keys: m.Keyring.GetKeys()}}
	case *MasterMessage_StatsQuery:
		return workload.Notice{StatsQuery: m.StatsQuery}
	case *MasterMessage_Ping:
		return workload.Notice{Ping: m.Ping}
	case *MasterMessage_Removed:
		return workload.Notice{Removed: m.Removed}
	case *MasterMessage_Hold:
		return workload.Notice{Hold: m.Hold}
	case *MasterMessage_Open:
		return workload.Notice{
			Open: &streamproto.Open{ID: m.Open.GetId(), Request: m.Open.GetRequest().ToStreamRequest()},
		}
	case *MasterMessage_PlanRevision:
		return workload.Notice{PlanRevision: m.PlanRevision}
	}
	return workload.Notice{}
}

// FromAnswer converts a to its wire form.
func FromAnswer(a workload.Answer) *AgentMessage {
	if a.Stats == nil {
		return &AgentMessage{Message: &AgentMessage_Pong{a.Pong}}
	}
	s := &StatsAnswer{Query: a.Stats.Query, Error: a.Stats.Error, Stats: map[string]*ContainerStats{}}
	for id, c := range a.Stats.Stats {
		s.Stats[id] = &ContainerStats{CpuPercent: c.CPUPercent, MemoryBytes: c.MemoryBytes, MemoryLimit: c.MemoryLimit}
	}
	return &AgentMessage{Message: &AgentMessage_Stats{s}}
}

// Answer converts any message other than a Hello from its wire form.
func (x *AgentMessage) Answer() workload.Answer {
	s := x.GetStats()
	if s == nil {
		return workload.Answer{Pong: x.GetPong()}
	}
	a := &workload.StatsAnswer{Query: s.GetQuery(), Error: s.GetError(), Stats: map[string]workload.ContainerStats{}}
	for id, c := range s.GetStats() {
		a.Stats[id] = workload.ContainerStats{
			CPUPercent:  c.GetCpuPercent(),
			MemoryBytes: c.GetMemoryBytes(),
			MemoryLimit: c.GetMemoryLimit(),
		}
	}
	return workload.Answer{Stats: a}
}

func fromResources(r topology.Resources) *ResourceInfo {
	return &ResourceInfo{Cpu: count(r.CPU), Memory: count(r.Memory), Disk: count(r.Disk)}
}

func (x *ResourceInfo) resources() topology.Resources {
	return topology.Resources{CPU: int(x.GetCpu()), Memory: int(x.GetMemory()), Disk: int(x.GetDisk())}
}

func fromPlatform(p topology.Platform) *Platform {
	return &Platform{Os: p.OS, Arch: p.Arch, Variant: p.Variant, Kernel: p.Kernel, Model: p.Model}
}

func (x *Platform) platform() topology.Platform {
	return topology.Platform{
		OS:      x.GetOs(),
		Arch:    x.GetArch(),
		Variant: x.GetVariant(),
		Kernel:  x.GetKernel(),
		Model:   x.GetModel(),
	}
}

// count clamps n to the range of uint32.
func count(n int) uint32 { return uint32(min(uint64(max(n, 0)), math.MaxUint32)) }

func port(field string, p uint32) (int, error) {
	if p > 65535 {
		return 0, fmt.Errorf("%s: %w: %d is not a port", field, topology.ErrInvalid, p)
	}
	return int(p), nil
}

func fromTime(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

func fromTimePtr(t *time.Time) *timestamppb.Timestamp {
	if t == nil {
		return nil
	}
	return fromTime(*t)
}

// toTime returns the zero time for a missing or invalid timestamp.
func toTime(x *timestamppb.Timestamp) time.Time {
	if x == nil || x.CheckValid() != nil {
		return time.Time{}
	}
	return x.AsTime()
}

func toTimePtr(x *timestamppb.Timestamp) *time.Time {
	t := toTime(x)
	if t.IsZero() {
		return nil
	}
	return &t
}

func fromInstance(s workload.InstanceStatus) *InstanceStatus {
	return &InstanceStatus{
		Id:            s.ID,
		App:           s.App,
		Service:       s.Service,
		Slot:          s.Slot,
		Revision:      int64(s.Revision),
		Image:         s.Image,
		State:         string(s.State),
		Reason:        s.Reason,
		Since:         fromTime(s.Since),
		Container:     s.Container,
		StartedAt:     fromTimePtr(s.StartedAt),
		ExitCode:      int32(s.ExitCode),
		Restarts:      count(s.Restarts),
		Failures:      count(s.Failures),
		Log:           s.Log,
		Halted:        s.Halted,
		StopMark:      s.StopMark,
		Homes:         s.Homes,
		HealthyWithin: fromDurationPtr(s.HealthyWithin),
		Completed:     s.Completed,
		NoVolumes:     s.NoVolumes,
		Anonymous:     s.Anonymous,
		Unwritten:     s.Unwritten,
		ReasonCode:    string(s.ReasonCode),
		ReasonMarks:   string(s.ReasonMarks),
	}
}

func (x *InstanceStatus) status() workload.InstanceStatus {
	return workload.InstanceStatus{
		ID:            x.GetId(),
		App:           x.GetApp(),
		Service:       x.GetService(),
		Slot:          x.GetSlot(),
		Revision:      int(x.GetRevision()),
		Image:         x.GetImage(),
		State:         workload.InstanceState(x.GetState()),
		Reason:        x.GetReason(),
		Since:         toTime(x.GetSince()),
		Container:     x.GetContainer(),
		StartedAt:     toTimePtr(x.GetStartedAt()),
		ExitCode:      int(x.GetExitCode()),
		Restarts:      int(x.GetRestarts()),
		Failures:      int(x.GetFailures()),
		Log:           x.GetLog(),
		Halted:        x.GetHalted(),
		StopMark:      x.GetStopMark(),
		Homes:         x.GetHomes(),
		HealthyWithin: toDurationPtr(x.GetHealthyWithin()),
		Completed:     x.GetCompleted(),
		NoVolumes:     x.GetNoVolumes(),
		Anonymous:     x.GetAnonymous(),
		Unwritten:     x.GetUnwritten(),
		ReasonCode:    workload.ReasonCode(x.GetReasonCode()),
		ReasonMarks:   workload.Marks(x.GetReasonMarks()),
	}
}

func fromDurationPtr(d *topology.Duration) *durationpb.Duration {
	if d == nil {
		return nil
	}
	return durationpb.New(time.Duration(*d))
}

func toDurationPtr(x *durationpb.Duration) *topology.Duration {
	if x == nil {
		return nil
	}
	return new(topology.Duration(x.AsDuration()))
}

// FromEpoch converts e to its wire form. It returns nil for the zero epoch.
func FromEpoch(e workload.Epoch) *Epoch {
	if e == (workload.Epoch{}) {
		return nil
	}
	return &Epoch{
		Number: e.Number,
		Id:     e.ID,
		Since:  fromTime(e.Since),
		By:     e.By,
		Reason: e.Reason,
		Gaps:   string(e.Gaps),
	}
}

// ToEpoch converts x from its wire form.
func (x *Epoch) ToEpoch() workload.Epoch {
	return workload.Epoch{
		Number: x.GetNumber(),
		ID:     x.GetId(),
		Since:  toTime(x.GetSince()),
		By:     x.GetBy(),
		Reason: x.GetReason(),
		Gaps:   workload.Gaps(x.GetGaps()),
	}
}

// FromStanding converts s to its wire form.
func FromStanding(s workload.Standing) *Standing {
	return &Standing{
		Epoch:    FromEpoch(s.Epoch),
		Revision: s.Revision,
		Quorum:   s.Quorum,
		Damaged:  s.Damaged,
		Wall:     fromTime(s.Wall),
		Sound:    s.Sound,
	}
}

// ToStanding converts x from its wire form.
func (x *Standing) ToStanding() workload.Standing {
	return workload.Standing{
		Epoch:    x.GetEpoch().ToEpoch(),
		Revision: x.GetRevision(),
		Quorum:   x.GetQuorum(),
		Damaged:  x.GetDamaged(),
		Wall:     toTime(x.GetWall()),
		Sound:    x.GetSound(),
	}
}

// MaxPiece is the maximum size of the data in a BackupPiece, in bytes.
const MaxPiece = 64 << 10

func fromHeld(h *backuprecord.Held) *HeldBackup {
	if h == nil {
		return nil
	}
	return &HeldBackup{
		Revision:  h.Revision,
		Epoch:     h.Epoch,
		Time:      fromTime(h.Time),
		Bytes:     h.Bytes,
		Recipient: h.Recipient,
	}
}

func (x *HeldBackup) toHeld() *backuprecord.Held {
	if x == nil {
		return nil
	}
	return &backuprecord.Held{
		Revision:  x.GetRevision(),
		Epoch:     x.GetEpoch(),
		Time:      toTime(x.GetTime()),
		Bytes:     x.GetBytes(),
		Recipient: x.GetRecipient(),
	}
}
