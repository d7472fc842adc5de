package piccolov1

import (
	"google.golang.org/protobuf/types/known/durationpb"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// FromHeartbeat converts h to its wire form.
func FromHeartbeat(h workload.Heartbeat) *HeartbeatRequest {
	u := h.Usage
	return &HeartbeatRequest{
		NodeId:          h.Node,
		Sequence:        h.Sequence,
		AppliedRevision: h.AppliedRevision,
		ApplyError:      h.ApplyError,
		Held:            fromHeld(h.Held),
		Usage: &Usage{
			At:              fromTime(u.At),
			CpuPercent:      u.CPUPercent,
			Load1:           u.Load1,
			MemoryUsed:      count(u.MemoryUsed),
			MemoryAvailable: count(u.MemoryAvailable),
			DiskUsedPercent: u.DiskUsedPercent,
			Temperature:     u.Temperature,
			NetworkReceived: u.NetworkReceived,
			NetworkSent:     u.NetworkSent,
			DeviceWritten:   u.DeviceWritten,
			FlashMbPerDay:   u.FlashMBPerDay,
			UptimeSeconds:   u.UptimeSeconds,
			MemoryOverhead:  count(u.MemoryOverhead),
			OnCard:          u.OnCard,
		},
	}
}

// Heartbeat converts x from its wire form.
func (x *HeartbeatRequest) Heartbeat() workload.Heartbeat {
	u := x.GetUsage()
	usage := topology.Usage{
		At:              toTime(u.GetAt()),
		CPUPercent:      u.GetCpuPercent(),
		Load1:           u.GetLoad1(),
		MemoryUsed:      int(u.GetMemoryUsed()),
		MemoryAvailable: int(u.GetMemoryAvailable()),
		DiskUsedPercent: u.GetDiskUsedPercent(),
		NetworkReceived: u.GetNetworkReceived(),
		NetworkSent:     u.GetNetworkSent(),
		DeviceWritten:   u.GetDeviceWritten(),
		FlashMBPerDay:   u.GetFlashMbPerDay(),
		UptimeSeconds:   u.GetUptimeSeconds(),
		MemoryOverhead:  int(u.GetMemoryOverhead()),
		OnCard:          u.GetOnCard(),
	}
	if u != nil {
		usage.Temperature = u.Temperature
	}
	return workload.Heartbeat{Node: x.GetNodeId(), Sequence: x.GetSequence(), Usage: usage,
		AppliedRevision: x.GetAppliedRevision(), ApplyError: x.GetApplyError(), Held: x.GetHeld().toHeld()}
}

// FromHeartbeatReply converts r to its wire form.
func FromHeartbeatReply(r workload.HeartbeatReply) *HeartbeatResponse {
	return &HeartbeatResponse{
		PlanRevision: r.PlanRevision,
		MasterTime:   fromTime(r.MasterTime),
		Lease:        durationpb.New(r.Lease),
		History:      FromHistoryReply(r.History),
		NewestPlan:   r.NewestPlan,
	}
}

// Reply converts x from its wire form.
func (x *HeartbeatResponse) Reply() workload.HeartbeatReply {
	return workload.HeartbeatReply{
		PlanRevision: x.GetPlanRevision(),
		MasterTime:   toTime(x.GetMasterTime()),
		Lease:        x.GetLease().AsDuration(),
		History:      x.GetHistory().Reply(),
		NewestPlan:   x.GetNewestPlan(),
	}
}

// FromHistory converts h to its wire form.
func FromHistory(h workload.History) *HistoryRequest {
	x := &HistoryRequest{NodeId: h.Node, Log: h.Log, Live: h.Live}
	for _, e := range h.Entries {
		p := &Past{
			Sequence: e.Sequence, Boot: e.Boot, Up: durationpb.New(e.Up), At: fromTime(e.At), Trusted: e.Trusted,
			Kind: e.Kind, Severity: e.Severity, Topic: e.Topic, Message: e.Message, Data: e.Data,
		}
		if g := e.Gap; g != nil {
			p.Gap = &Gap{From: g.From, To: g.To, Count: g.Count, Why: g.Why}
		}
		x.Entries = append(x.Entries, p)
	}
	return x
}

// History converts x from its wire form.
func (x *HistoryRequest) History() workload.History {
	h := workload.History{Node: x.GetNodeId(), Log: x.GetLog(), Live: x.GetLive()}
	for _, p := range x.GetEntries() {
		e := workload.Past{
			Sequence: p.GetSequence(),
			Boot:     p.GetBoot(),
			Up:       p.GetUp().AsDuration(),
			At:       toTime(p.GetAt()),
			Trusted:  p.GetTrusted(),
			Kind:     p.GetKind(),
			Severity: p.GetSeverity(),
			Topic:    p.GetTopic(),
			Message:  p.GetMessage(),
			Data:     p.GetData(),
		}
		if g := p.GetGap(); g != nil {
			e.Gap = &workload.PastGap{From: g.GetFrom(), To: g.GetTo(), Count: g.GetCount(), Why: g.GetWhy()}
		}
		h.Entries = append(h.Entries, e)
	}
	return h
}

// FromHistoryReply converts r to its wire form.
func FromHistoryReply(r workload.HistoryReply) *HistoryResponse {
	x := &HistoryResponse{Received: r.Received, Acknowledged: r.Acknowledged}
	for _, b := range r.Boots {
		x.Boots = append(x.Boots, &PastBoot{Boot: b.Boot, First: b.First})
	}
	return x
}

// Reply converts x from its wire form.
func (x *HistoryResponse) Reply() workload.HistoryReply {
	r := workload.HistoryReply{Received: x.GetReceived(), Acknowledged: x.GetAcknowledged()}
	for _, b := range x.GetBoots() {
		r.Boots = append(r.Boots, workload.PastBoot{Boot: b.GetBoot(), First: b.GetFirst()})
	}
	return r
}

// FromPresence converts p to its wire form.
func FromPresence(p workload.Presence) *Presence {
	x := &Presence{NodeId: p.Node, Attached: p.Attached, Unreported: p.Unreported}
	if p.Heard {
		x.HeardAgo = durationpb.New(p.HeardAgo)
		x.Heartbeat = FromHeartbeat(p.Heartbeat)
	}
	return x
}

// ToPresence converts x from its wire form.
func (x *Presence) ToPresence() workload.Presence {
	p := workload.Presence{Node: x.GetNodeId(), Attached: x.GetAttached(), Unreported: x.GetUnreported()}
	if x.GetHeardAgo() != nil {
		p.Heard = true
		p.HeardAgo = x.GetHeardAgo().AsDuration()
		p.Heartbeat = x.GetHeartbeat().Heartbeat()
	}
	return p
}

// FromStatsAnswer converts a to the response to an inquiry. A nil a only confirms that the node is alive.
func FromStatsAnswer(a *workload.StatsAnswer) *StatsAnswer {
	if a == nil {
		return &StatsAnswer{}
	}
	return FromAnswer(workload.Answer{Stats: a}).GetStats()
}

// ToStatsAnswer converts x from its wire form.
func (x *StatsAnswer) ToStatsAnswer() *workload.StatsAnswer {
	m := &AgentMessage{Message: &AgentMessage_Stats{Stats: x}}
	return m.Answer().Stats
}
