package volumebackup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/target"
)

const (
	streamName = "backup-directory"
	// maxListing limits a node's response to List, in bytes.
	maxListing = 192 << 20
	// fullResponse precedes the error of a Put that is a target.ErrFull, because an error loses its type on the way.
	fullResponse = "full"
	// rangeFormat is the format from which a node has the method "range".
	rangeFormat = 6
)

// remote is a directory target on another node. Each call is one stream.
type remote struct {
	h         *feature.Host
	node, dir string
	// wholeOnly means that the node's release cannot send a part of an object.
	wholeOnly bool
}

// remoteCall is a method of target.Target and its argument.
type remoteCall struct {
	Dir    string `json:"dir"`
	Method string `json:"method"`
	Name   string `json:"name"`
	// Offset and Length are set for the method "range".
	Offset int64 `json:"offset,omitempty"`
	Length int64 `json:"length,omitempty"`
}

func (r remote) open(ctx context.Context, c remoteCall) (feature.Stream, error) {
	c.Dir = r.dir
	s, err := r.h.Open(ctx, r.node, streamName, c)
	if err != nil {
		return nil, err
	}
	return watched{s}, nil
}

// watched is a stream that closes if a call blocks for api.LongStall, as it does when the node's disk hangs.
type watched struct{ feature.Stream }

func (w watched) Read(b []byte) (int, error)  { return w.limit(w.Stream.Read, b) }
func (w watched) Write(b []byte) (int, error) { return w.limit(w.Stream.Write, b) }

func (w watched) limit(call func([]byte) (int, error), b []byte) (int, error) {
	timer := time.AfterFunc(api.LongStall, func() { _ = w.Close() })
	n, err := call(b)
	if !timer.Stop() {
		err = fmt.Errorf("the directory did not respond for %s", api.LongStall)
	}
	return n, err
}

// call sends body, unless it is nil, and returns the response.
func (r remote) call(ctx context.Context, method, name string, body io.Reader) ([]byte, error) {
	s, err := r.open(ctx, remoteCall{Method: method, Name: name})
	if err != nil {
		return nil, err
	}
	defer func() { _ = s.Close() }() // Read has returned the outcome
	if body != nil {
		sink := &sink{w: s}
		if _, err = io.Copy(sink, body); err == nil {
			err = s.CloseWrite()
		} else if sink.err == nil {
			return nil, err // closing the stream discards the partial file
		}
	}
	response, cause := io.ReadAll(io.LimitReader(s, maxListing))
	if cause != nil { // explains a failed write too
		return response, cause
	}
	return response, err
}

// sink remembers whether a write has failed.
type sink struct {
	w   io.Writer
	err error
}

func (s *sink) Write(b []byte) (n int, _ error) {
	n, s.err = s.w.Write(b)
	return n, s.err
}

func (r remote) Put(ctx context.Context, name string, body io.Reader) error {
	response, err := r.call(ctx, "put", name, body)
	if err != nil && string(response) == fullResponse {
		return target.Full(err)
	}
	return err
}

// Get reports a missing object only when it is read.
func (r remote) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return r.open(ctx, remoteCall{Method: "get", Name: name})
}

func (r remote) GetRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if !r.wholeOnly {
		return r.open(ctx, remoteCall{Method: "range", Name: name, Offset: offset, Length: length})
	}
	whole, err := r.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	if _, err := io.CopyN(io.Discard, whole, offset); err != nil {
		return nil, errors.Join(err, whole.Close())
	}
	return target.Limit(whole, length), nil
}

func (r remote) List(ctx context.Context, dir string) (list []target.Object, err error) {
	response, err := r.call(ctx, "list", dir, nil)
	if err == nil {
		err = json.Unmarshal(response, &list)
	}
	return list, err
}

func (r remote) Delete(ctx context.Context, name string) error {
	_, err := r.call(ctx, "delete", name, nil)
	return err
}

func (r remote) Warning(ctx context.Context) string {
	text, _ := r.call(ctx, "warning", "", nil) // the warning is optional
	return fmt.Sprintf("%.1000s", text)
}

func (remote) Close() error { return nil }

// ServeNode lets the leader use directories on this node as targets.
func ServeNode(n *feature.Node) {
	n.Handle(streamName, func(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
		var c remoteCall
		if err := json.Unmarshal(request, &c); err != nil {
			return err
		}
		_, err := hostpath.Work(ctx, n.Paths, c.Dir, func(ctx context.Context) (struct{}, error) {
			return struct{}{}, c.serve(ctx, s)
		})
		if errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission) {
			return api.Invalidf("%w", err).
				WithHint("use a directory that root owns below /mnt, /media, /srv or /opt, on a writable disk")
		}
		return err
	})
}

func (c remoteCall) serve(ctx context.Context, s io.ReadWriter) error {
	config := target.Config{URL: c.Dir}
	if config.Kind() != target.Directory {
		return api.Invalidf("invalid directory %.80q", c.Dir)
	}
	t, err := target.Open(ctx, config)
	if err != nil {
		return err
	}
	defer func() { _ = t.Close() }() // every write has already reported its outcome
	switch c.Method {
	case "put":
		err := t.Put(ctx, c.Name, s)
		if errors.Is(err, target.ErrFull) {
			_, _ = io.WriteString(s, fullResponse) // err is the cause
		}
		return err
	case "delete":
		return t.Delete(ctx, c.Name)
	case "warning":
		_, err := io.WriteString(s, t.Warning(ctx))
		return err
	case "list":
		list, err := t.List(ctx, c.Name)
		if err != nil {
			return err
		}
		return json.NewEncoder(s).Encode(list)
	case "get":
		return sendTo(s)(t.Get(ctx, c.Name))
	case "range":
		return sendTo(s)(t.GetRange(ctx, c.Name, c.Offset, c.Length))
	}
	return errors.ErrUnsupported
}

// sendTo returns a function that copies an opened object to w, or passes on its error.
func sendTo(w io.Writer) func(io.ReadCloser, error) error {
	return func(r io.ReadCloser, err error) error {
		if err != nil {
			return err
		}
		_, err = io.Copy(w, r)
		return errors.Join(err, r.Close())
	}
}
