package main

import (
	"context"
	"encoding/json"
	"errors"

	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// answerStream answers a master's question at once, and waits until the master has closed the stream.
func answerStream(ctx context.Context, rpc piccolov1.NodeAgentServiceClient, node string, o streamproto.Open) error {
	answer, err := simulatedAnswer(o.Request.Feature)
	if err != nil {
		return err
	}
	stream, err := rpc.Stream(ctx)
	if err != nil {
		return err
	}
	err = errors.Join(
		stream.Send(&piccolov1.StreamPiece{Opening: &piccolov1.StreamOpening{NodeId: node, Id: o.ID}}),
		stream.Send(piccolov1.FromPiece(streamproto.Piece{Kind: streamproto.PieceStdout, Data: answer})),
		stream.Send(piccolov1.FromPiece(streamproto.Piece{Kind: streamproto.PieceEnd})),
	)
	for err == nil {
		_, err = stream.Recv()
	}
	return err
}

// simulatedAnswer says that every volume exists and that every container listens on port 8080. Other questions get an
// empty answer.
func simulatedAnswer(r *streamproto.FeatureRequest) ([]byte, error) {
	var answer any
	switch {
	case r == nil:
	case r.Name == "transfer":
		answer = map[string]transfer.Usage{"usage": {Exists: true, Bytes: 1_000_000}}
	case r.Name == "listening":
		var containers []string
		if err := json.Unmarshal(r.Body, &containers); err != nil {
			return nil, err
		}
		sockets := map[string]any{}
		for _, id := range containers {
			sockets[id] = map[string][]int{"open": {8080}}
		}
		answer = sockets
	}
	return json.Marshal(answer)
}
