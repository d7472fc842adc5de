package client_test

import (
	"encoding/json"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// cluster is a master and its sub "board", which has joined but does not run.
type cluster struct {
	*featuretest.Cluster
	board *featuretest.Node
}

func start(t *testing.T) *cluster {
	t.Helper()
	c := featuretest.Start(t)
	return &cluster{c, c.Join("board")}
}

// startSub returns a cluster whose API is the sub's.
func startSub(t *testing.T) *cluster {
	c := start(t)
	c.Service = c.board.SubService()
	return c
}

// startQuiet returns a cluster whose feed has both nodes and one event, and changes only when the test publishes.
func startQuiet(t *testing.T) *cluster {
	c := start(t)
	var err error
	c.Hub, err = feed.New(feed.Options{})
	must(t, err)
	t.Cleanup(c.Hub.Close)
	for _, n := range c.Master.Nodes() {
		must(t, c.Hub.Publish(feed.KindNode, n.ID, n))
	}
	must(t, c.Hub.Log(api.Event{At: c.Now(), Kind: "NodeStatus", Node: "board", Message: "Ready"}))
	return c
}

// withWeb runs the sub with a container of shop/web, whose log has the line "hello". The command "hang" never exits;
// any other copies its input and exits with 3.
func (c *cluster) withWeb() *cluster {
	c.board.Streams = func(s *stream.Conn, r streamproto.StreamRequest) streamproto.StreamEnd {
		if r.Logs != nil {
			_ = json.NewEncoder(s.Writer(streamproto.PieceStdout)).Encode(streamproto.LogLine{Time: c.Now(), Stream: "stdout", Text: "hello"})
			if r.Logs.Follow {
				<-s.Done()
			}
			return streamproto.StreamEnd{}
		}
		if r.Exec.Command[0] == "hang" {
			<-s.Done()
		}
		for p, err := s.Next(); err == nil && p.Kind != streamproto.PieceClosed; p, err = s.Next() {
			if p.Kind == streamproto.PieceStdin {
				_ = s.Write(streamproto.PieceStdout, p.Data)
			}
		}
		return streamproto.StreamEnd{ExitCode: 3}
	}
	c.board.Run().ReportContainers(featuretest.Container("shop", "web"))
	return c
}
