package podman

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
)

// maxNamesRead limits how much of a container's hosts file is read, because the container can write to it. Podman puts
// the entries of Spec.ExtraHosts first.
const maxNamesRead = 1 << 20

// plainWord matches text that neither systemd nor the shell interprets. An alias can be any text.
var plainWord = regexp.MustCompile(`^[\w.-]+$`)

// Names is the part of a container's hosts file that Piccolo keeps up to date.
type Names struct {
	// Range holds the addresses of that part. Lines with other addresses are left alone.
	Range netip.Prefix
	// Entries have the form of Spec.ExtraHosts, and addresses in Range.
	Entries []string
}

// CorrectNames rewrites the hosts file of an initialized or running container if it has a line that n contradicts. A
// name that is only missing causes no change, because the name server answers for it. The result lasts until the
// container stops: Podman writes the file from the spec for every run.
func (e *Engine) CorrectNames(ctx context.Context, id string, n Names) error {
	op := "correct the hosts file of container " + id
	c, err := fetch(ctx, e, request{op: op, path: "/containers/%s/json", values: []string{id}}, decodeJSON[attached])
	if err != nil || c.HostsPath == "" {
		return err
	}
	file, err := readHosts(c.HostsPath)
	if err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	addresses, outdated := n.compare(file)
	if !outdated {
		return nil
	}
	if err := runOnHost(ctx, "sh", "-ec", n.script(c.HostsPath, addresses)); err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	return nil
}

func readHosts(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, maxNamesRead))
	return string(content), err
}

// compare returns the addresses in n.Range that a hosts file has, and whether one of them has a name that n does not
// give it.
func (n Names) compare(file string) (addresses []netip.Addr, outdated bool) {
	for line := range strings.Lines(file) {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		address, err := netip.ParseAddr(fields[0])
		if err != nil || !n.Range.Contains(address) {
			continue
		}
		if !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
		for _, name := range fields[1:] {
			outdated = outdated || !slices.Contains(n.Entries, name+":"+address.String())
		}
	}
	return addresses, outdated
}

// script returns a shell script that replaces the lines with the given addresses by n.Entries. The file is mounted
// into the container, so it is overwritten in place, and is never empty. Unusual names are left to the
// name server.
func (n Names) script(path string, addresses []netip.Addr) string {
	file := shellQuote(path)
	var b strings.Builder
	b.WriteString("{\n")
	for _, entry := range n.Entries {
		name, address, _ := strings.Cut(entry, ":")
		if plainWord.MatchString(name + address) {
			fmt.Fprintf(&b, "echo %s %s\n", address, name)
		}
	}
	b.WriteString("sed -n")
	for _, a := range addresses {
		fmt.Fprintf(&b, " -e '/^%s[[:space:]]/d'", strings.ReplaceAll(a.String(), ".", "[.]"))
	}
	fmt.Fprintf(&b, " -e p %[1]s\n} >%[1]s.new\n", file)
	fmt.Fprintf(&b, "cat %[1]s.new 1<>%[1]s\ntruncate -r %[1]s.new %[1]s\nrm %[1]s.new\n", file)
	return b.String()
}
