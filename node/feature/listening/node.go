package listening

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/feature"
)

// maxSockets limits the listening sockets that are read from one table.
const maxSockets = 4096

// sockets lists the TCP ports on which a container listens.
type sockets struct {
	// Open ports accept connections from outside the container, and Loopback ports only from inside.
	Open     []int `json:"open,omitempty"`
	Loopback []int `json:"loopback,omitempty"`
}

// ServeNode answers a list of container IDs with their sockets. It omits the containers that it cannot inspect.
func ServeNode(n *feature.Node) {
	serveTaken(n)
	n.Handle(name, func(_ context.Context, request json.RawMessage, s io.ReadWriter) error {
		var containers []string
		if err := json.Unmarshal(request, &containers); err != nil {
			return fmt.Errorf("decode the list of containers: %w", err)
		}
		answer := map[string]sockets{}
		for _, i := range n.Runner.Statuses() {
			if i.PID == 0 || !slices.Contains(containers, i.Container) {
				continue
			}
			if found, err := readSockets(filepath.Join(n.Proc, strconv.Itoa(i.PID), "net")); err == nil {
				answer[i.Container] = found
			}
		}
		return json.NewEncoder(s).Encode(answer)
	})
}

// readSockets reads the tables in dir, which is /proc/PID/net.
func readSockets(dir string) (sockets, error) {
	var s sockets
	// A kernel without IPv6 has no such table. If the process has exited instead, the next read fails.
	if err := s.addTable(filepath.Join(dir, "tcp6")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return s, err
	}
	err := s.addTable(filepath.Join(dir, "tcp"))
	slices.Sort(s.Open)
	s.Open = slices.Compact(s.Open)
	return s, err
}

// addTable adds the listening sockets of one table. The kernel lists them first, so connections are not read.
func (s *sockets) addTable(path string) error {
	const (
		addressColumn = 1
		stateColumn   = 3
		stateListen   = "0A"
	)
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	lines.Scan() // the header
	for count := 0; lines.Scan(); count++ {
		columns := strings.Fields(lines.Text())
		if len(columns) <= stateColumn || columns[stateColumn] != stateListen {
			break
		}
		if count == maxSockets {
			return fmt.Errorf("%s has more than %d listening sockets", path, maxSockets)
		}
		ip, port, err := parseAddress(columns[addressColumn])
		switch {
		case err != nil:
			return err
		case ip.IsLoopback():
			s.Loopback = append(s.Loopback, port)
		default:
			s.Open = append(s.Open, port)
		}
	}
	return lines.Err()
}

// parseAddress parses a hexadecimal address such as 0100007F:0050. Its 32-bit words are in the machine's byte order.
func parseAddress(text string) (netip.Addr, int, error) {
	ipText, portText, _ := strings.Cut(text, ":")
	raw, ipErr := hex.DecodeString(ipText)
	port, portErr := strconv.ParseUint(portText, 16, 16)
	for word := raw; len(word) >= 4; word = word[4:] {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	ip, ok := netip.AddrFromSlice(raw)
	if ipErr != nil || portErr != nil || !ok {
		return ip, 0, fmt.Errorf("invalid socket address %q", text)
	}
	return ip, int(port), nil
}
