package piccolov1

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"piccolo.io/piccolo/topology"
)

// FromTopology converts t to its wire form.
func FromTopology(t topology.ClusterTopology) *ClusterTopology {
	c := t.Config
	var logs *LogTarget
	if l := c.Logs; l.To != "" {
		logs = &LogTarget{To: l.To, Url: l.URL, Secret: l.Secret, Ca: l.CA}
	}
	var dns *AcmeDns
	if d := c.ACMEDNS; d != (topology.ACMEDNS{}) {
		dns = &AcmeDns{Provider: d.Provider, Zones: d.Zones, Server: d.Server, Secret: d.Secret}
	}
	var reboot *RebootSchedule
	if r := c.Reboot; r != (topology.RebootSchedule{}) {
		reboot = &RebootSchedule{At: r.At, Timezone: r.Timezone}
	}
	return &ClusterTopology{
		Id: t.ID, Name: t.Name, Type: string(t.Type), MasterNodes: t.MasterNodes, SubNodes: t.SubNodes,
		ParentCluster: t.ParentCluster, ChildClusters: t.ChildClusters, Revision: t.Revision,
		Config: &TopologyConfig{
			HeartbeatInterval: durationpb.New(time.Duration(c.HeartbeatInterval)),
			LogLevel:          c.LogLevel,
			Approval:          string(c.Approval),
			Masters:           int32(c.Masters),
			ReplaceAfter:      durationpb.New(time.Duration(c.ReplaceAfter)),
			AcmeDirectory:     c.ACMEDirectory,
			Logs:              logs,
			TrustedOrigins:    c.TrustedOrigins,
			Rebalance:         c.Rebalance,
			AcmeDns:           dns,
			LogStorage:        c.LogStorage,
			Reboot:            reboot,
		},
	}
}

// ToTopology converts x from its wire form.
func (x *ClusterTopology) ToTopology() topology.ClusterTopology {
	c := x.GetConfig()
	dns := x.GetConfig().GetAcmeDns()
	return topology.ClusterTopology{
		ID:            x.GetId(),
		Name:          x.GetName(),
		Type:          topology.ClusterType(x.GetType()),
		MasterNodes:   x.GetMasterNodes(),
		SubNodes:      x.GetSubNodes(),
		ParentCluster: x.GetParentCluster(),
		ChildClusters: x.GetChildClusters(),
		Revision:      x.GetRevision(),
		Config: topology.Config{
			HeartbeatInterval: topology.Duration(c.GetHeartbeatInterval().AsDuration()),
			LogLevel:          c.GetLogLevel(),
			Approval:          topology.Approval(c.GetApproval()),
			Masters:           int(c.GetMasters()),
			ReplaceAfter:      topology.Duration(c.GetReplaceAfter().AsDuration()),
			ACMEDirectory:     c.GetAcmeDirectory(),
			Logs: topology.LogTarget{
				To:     c.GetLogs().GetTo(),
				URL:    c.GetLogs().GetUrl(),
				Secret: c.GetLogs().GetSecret(),
				CA:     c.GetLogs().GetCa(),
			},
			TrustedOrigins: c.GetTrustedOrigins(),
			Rebalance:      c.GetRebalance(),
			LogStorage:     c.GetLogStorage(),
			ACMEDNS: topology.ACMEDNS{
				Provider: dns.GetProvider(),
				Zones:    dns.GetZones(),
				Server:   dns.GetServer(),
				Secret:   dns.GetSecret(),
			},
			Reboot: topology.RebootSchedule{
				At:       c.GetReboot().GetAt(),
				Timezone: c.GetReboot().GetTimezone(),
			},
		},
	}
}
