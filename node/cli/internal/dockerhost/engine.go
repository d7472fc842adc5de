package dockerhost

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"time"
)

const (
	// defaultHost is the socket of a standard installation, and defaultRoot its data directory.
	defaultHost, defaultRoot = "unix:///var/run/docker.sock", "/var/lib/docker"
	// askTimeout limits a request that only reads Docker's records.
	askTimeout = 10 * time.Second
)

// ErrNotFound means that Docker has no such container, volume or image.
var ErrNotFound = errors.New("not in Docker")

// Engine is a client for the Docker Engine API on a Unix socket.
type Engine struct {
	// Host has the form of DOCKER_HOST.
	Host string
}

// Engines returns the engines that this user may have, in search order. It does not connect to them.
func Engines(lookup func(name string) (string, bool)) []Engine {
	if host, _ := lookup("DOCKER_HOST"); host != "" {
		return []Engine{{Host: host}}
	}
	list := []Engine{{Host: defaultHost}}
	if dir, _ := lookup("XDG_RUNTIME_DIR"); dir != "" { // rootless Docker
		list = append(list, Engine{Host: "unix://" + filepath.Join(dir, "docker.sock")})
	}
	return list
}

// Socket returns the path of the socket, or "" if Host is not a Unix socket.
func (e Engine) Socket() string {
	if path, ok := strings.CutPrefix(e.Host, "unix://"); ok {
		return path
	}
	return ""
}

// Image describes one of Docker's images.
type Image struct {
	ID           string `json:"Id"`
	Architecture string
	Size         int64
	// RepoDigests has NAME@DIGEST for each registry that the image was pulled from or pushed to.
	RepoDigests []string
}

// Image returns the image with a name or an ID.
func (e Engine) Image(ctx context.Context, name string) (i Image, err error) {
	err = e.get(ctx, "/images/"+name+"/json", nil, &i)
	return i, err
}

// Save exports an image as an archive.
func (e Engine) Save(ctx context.Context, image string, w io.Writer) error {
	return e.do(ctx, http.MethodGet, url.URL{Path: "/images/" + image + "/get"}, nil, w)
}

// get decodes an answer into out. It leaves out unchanged if the answer is empty.
func (e Engine) get(ctx context.Context, path string, query url.Values, out any) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var answer bytes.Buffer
	err := e.do(ctx, http.MethodGet, url.URL{Path: path, RawQuery: query.Encode()}, nil, &answer)
	if err != nil || answer.Len() == 0 {
		return err
	}
	if err := json.Unmarshal(answer.Bytes(), out); err != nil {
		return fmt.Errorf("invalid answer from Docker at %s: %w", e.Socket(), err)
	}
	return nil
}

// act applies an action, such as stop, to a container. It succeeds if the container is already in that state.
func (e Engine) act(ctx context.Context, container, action string, body []byte) error {
	return e.do(ctx, http.MethodPost, url.URL{Path: "/containers/" + container + "/" + action}, body, io.Discard)
}

func (e Engine) setRestartPolicy(ctx context.Context, container string, p RestartPolicy) error {
	body, _ := json.Marshal(map[string]RestartPolicy{"RestartPolicy": p}) // cannot fail
	return e.act(ctx, container, "update", body)
}

// do copies the answer to a request to w.
func (e Engine) do(ctx context.Context, method string, u url.URL, body []byte, w io.Writer) error {
	socket := e.Socket()
	if socket == "" {
		return fmt.Errorf("DOCKER_HOST=%s is not supported: it must be a Unix socket", e.Host)
	}
	u.Scheme = "http"
	u.Host = "docker"
	request, err := http.NewRequestWithContext(ctx, method, u.String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	answer, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		if dial, ok := errors.AsType[*net.OpError](err); ok {
			err = dial.Err // avoid repeating the path
		}
		return fmt.Errorf("cannot connect to Docker at %s: %w", socket, err)
	}
	defer func() { _ = answer.Body.Close() }() // read-only
	switch answer.StatusCode {
	case http.StatusOK, http.StatusNoContent, http.StatusNotModified:
		if _, err := io.Copy(w, answer.Body); err != nil {
			return fmt.Errorf("cannot read the answer from Docker at %s: %w", socket, err)
		}
		return nil
	case http.StatusNotFound:
		return fmt.Errorf("%w at %s", ErrNotFound, socket)
	}
	var problem struct{ Message string }
	_ = json.NewDecoder(io.LimitReader(answer.Body, 64<<10)).Decode(&problem) // on error, use the HTTP status
	return fmt.Errorf("error from Docker at %s: %s", socket, cmp.Or(problem.Message, answer.Status))
}
