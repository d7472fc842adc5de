package piccolov1

import (
	"math"

	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// FromStreamRequest converts r to its wire form.
func FromStreamRequest(r streamproto.StreamRequest) *StreamRequest {
	switch {
	case r.Logs != nil:
		return &StreamRequest{Request: &StreamRequest_Logs{&LogRequest{
			Container: r.Logs.Container,
			Follow:    r.Logs.Follow,
			Tail:      int64(r.Logs.Tail),
			Since:     fromTime(r.Logs.Since),
			Until:     fromTime(r.Logs.Until),
		}}}
	case r.Exec != nil:
		return &StreamRequest{Request: &StreamRequest_Exec{&ExecRequest{
			Container:    r.Exec.Container,
			Command:      r.Exec.Command,
			Env:          r.Exec.Env,
			User:         r.Exec.User,
			WorkDir:      r.Exec.WorkDir,
			Stdin:        r.Exec.Stdin,
			Tty:          r.Exec.TTY,
			Rows:         uint32(r.Exec.Rows),
			Cols:         uint32(r.Exec.Cols),
			OneOff:       r.Exec.OneOff,
			NoEntrypoint: r.Exec.NoEntrypoint,
			DataCopy:     r.Exec.DataCopy,
		}}}
	case r.Scrape != nil:
		return &StreamRequest{
			Request: &StreamRequest_Scrape{&ScrapeRequest{
				Instance: r.Scrape.Instance,
				Port:     count(r.Scrape.Endpoint.Port),
				Path:     r.Scrape.Endpoint.Path,
			}},
		}
	case r.Feature != nil:
		return &StreamRequest{
			Request: &StreamRequest_Feature{&FeatureRequest{Name: r.Feature.Name, Body: r.Feature.Body}},
		}
	case r.Free != "":
		return &StreamRequest{Request: &StreamRequest_Free{r.Free}}
	}
	return &StreamRequest{}
}

// ToStreamRequest converts x from its wire form. An unknown request type yields an empty request.
func (x *StreamRequest) ToStreamRequest() streamproto.StreamRequest {
	switch m := x.GetRequest().(type) {
	case *StreamRequest_Logs:
		l := m.Logs
		return streamproto.StreamRequest{Logs: &streamproto.LogRequest{
			Container: l.GetContainer(),
			Follow:    l.GetFollow(),
			Tail:      clampInt(l.GetTail()),
			Since:     toTime(l.GetSince()),
			Until:     toTime(l.GetUntil()),
		}}
	case *StreamRequest_Exec:
		e := m.Exec
		return streamproto.StreamRequest{Exec: &streamproto.ExecRequest{
			Container:    e.GetContainer(),
			Command:      e.GetCommand(),
			Env:          e.GetEnv(),
			User:         e.GetUser(),
			WorkDir:      e.GetWorkDir(),
			Stdin:        e.GetStdin(),
			TTY:          e.GetTty(),
			Rows:         side(e.GetRows()),
			Cols:         side(e.GetCols()),
			OneOff:       e.GetOneOff(),
			NoEntrypoint: e.GetNoEntrypoint(),
			DataCopy:     e.GetDataCopy(),
		}}
	case *StreamRequest_Scrape:
		s := m.Scrape
		return streamproto.StreamRequest{
			Scrape: &metrics.ScrapeRequest{
				Instance: s.GetInstance(),
				Endpoint: metrics.MetricsEndpoint{Port: int(s.GetPort()), Path: s.GetPath()},
			},
		}
	case *StreamRequest_Feature:
		return streamproto.StreamRequest{
			Feature: &streamproto.FeatureRequest{Name: m.Feature.GetName(), Body: m.Feature.GetBody()},
		}
	case *StreamRequest_Free:
		return streamproto.StreamRequest{Free: m.Free}
	}
	return streamproto.StreamRequest{}
}

// FromPiece converts p to its wire form.
func FromPiece(p streamproto.Piece) *StreamPiece {
	x := &StreamPiece{Kind: uint32(p.Kind), Data: p.Data, Rows: uint32(p.Rows), Cols: uint32(p.Cols), Credit: p.Credit}
	if p.Kind == streamproto.PieceEnd {
		x.End = &StreamEnd{
			ExitCode: int32(clampInt(int64(p.End.ExitCode))),
			Fault:    string(p.End.Fault),
			Message:  p.End.Message,
			Hint:     p.End.Hint,
		}
	}
	return x
}

// ToPiece converts x from its wire form. An unknown kind yields a piece of kind 0.
func (x *StreamPiece) ToPiece() streamproto.Piece {
	if x.GetKind() > uint32(streamproto.PieceEnd) {
		return streamproto.Piece{}
	}
	p := streamproto.Piece{
		Kind:   streamproto.PieceKind(x.GetKind()),
		Data:   x.GetData(),
		Rows:   side(x.GetRows()),
		Cols:   side(x.GetCols()),
		Credit: x.GetCredit(),
	}
	if p.Kind == streamproto.PieceEnd {
		p.End = streamproto.StreamEnd{
			ExitCode: int(x.GetEnd().GetExitCode()),
			Fault:    streamproto.Fault(x.GetEnd().GetFault()),
			Message:  x.GetEnd().GetMessage(),
			Hint:     x.GetEnd().GetHint(),
		}
	}
	return p
}

func side(n uint32) uint16 { return uint16(min(n, math.MaxUint16)) }

func clampInt(n int64) int { return int(min(max(n, math.MinInt32), math.MaxInt32)) }

// Reasons in the details of a gRPC error, for cases that a node must distinguish beyond the status code.
const (
	// ReasonRemoved means that the node no longer belongs to the cluster.
	ReasonRemoved = "removed"
	// ReasonIdentityInUse means that another machine with this identity is attached.
	ReasonIdentityInUse = "identity-in-use"
	// ReasonUnknownNode means that the masters have no record of the node.
	ReasonUnknownNode = "unknown-node"
)
