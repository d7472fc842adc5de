package machine

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/topology"
)

// ID is a hash of the board's own serial number, the same on every start and
// different on every board. It is empty where the hardware tells none:
// /etc/machine-id does not serve, since it is copied with the card.
func ID() string {
	for _, name := range []string{"/sys/firmware/devicetree/base/serial-number", "/sys/class/dmi/id/product_uuid"} {
		b, err := os.ReadFile(name)
		serial := strings.ToLower(string(bytes.Trim(b, "\x00 \n\t")))
		if err != nil || strings.Trim(serial, "0-") == "" {
			continue // not there, or a dummy of zeros
		}
		sum := sha256.Sum256([]byte("piccolo machine " + serial))
		return hex.EncodeToString(sum[:8])
	}
	return ""
}

// Platform describes what this binary runs on.
func Platform() topology.Platform {
	p := topology.Platform{OS: runtime.GOOS, Arch: runtime.GOARCH, Variant: armVariant()}
	var u unix.Utsname
	if err := unix.Uname(&u); err == nil {
		p.Kernel = unix.ByteSliceToString(u.Release[:])
	}
	if b, err := os.ReadFile("/sys/firmware/devicetree/base/model"); err == nil {
		p.Model = string(bytes.Trim(b, "\x00 \n"))
	}
	return p
}

// HostName is the name that a node gets where none is given.
func HostName() (string, error) {
	h, err := os.Hostname()
	if err != nil {
		return "", fmt.Errorf("find out host name: %w", err)
	}
	name := topology.NameFrom(h)
	if err := topology.ValidateName(name); err != nil {
		return "", fmt.Errorf("host name %q cannot be the node's name: %w; choose one with --name", h, err)
	}
	return name, nil
}

// AddressTo is the address of this machine from which to is reached. No
// packet is sent: the kernel only looks up the route.
func AddressTo(to string) (netip.Addr, error) {
	c, err := net.Dial("udp", to)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("find the way to %s: %w", to, err)
	}
	addr, err := netip.ParseAddrPort(c.LocalAddr().String())
	return addr.Addr().Unmap(), errors.Join(err, c.Close())
}

// Address is the one that the machine would use to leave its network, or else
// the first one at which others on its networks reach it.
func Address() (netip.Addr, error) {
	// 192.0.2.0/24 is reserved for documentation (RFC 5737): a route to it is
	// the default route.
	if addr, err := AddressTo("192.0.2.1:9"); err == nil && !addr.IsLoopback() {
		return addr, nil
	}
	own, err := netmon.Places()
	if err != nil {
		return netip.Addr{}, err
	}
	if len(own) == 0 {
		return netip.Addr{}, errors.New("this machine has no network address: bring its network up, or name the address with --advertise")
	}
	return own[0].Addr, nil
}

// BootID is the kernel's name of this run of the machine, empty where it tells none.
func BootID() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

// AnyAddress is every address of this machine, IPv6 too where it has that.
func AnyAddress(port uint16) netip.AddrPort {
	if _, err := os.Stat("/proc/net/if_inet6"); err == nil {
		return netip.AddrPortFrom(netip.IPv6Unspecified(), port)
	}
	return netip.AddrPortFrom(netip.IPv4Unspecified(), port)
}

// Settle has all that was written to the file systems of these directories put on
// their disks, whoever wrote it. Missing directories are left out. When ctx ends first
// the kernel goes on with it.
func Settle(ctx context.Context, dirs ...string) error {
	done := make(chan error, 1)
	go func() { // nothing can interrupt the kernel in this; it ends with the writing
		var err error
		for _, dir := range dirs {
			err = errors.Join(err, syncFileSystem(dir))
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("write %v to the disk: %w", dirs, ctx.Err())
	}
}

// ReleaseCode gives back the pages of the program's own code and constants
// that only its start needed. They are unchanged pages of the binary, so the
// kernel reads those back that are used again; what stays away is what the
// linked libraries set up once, two thirds of the resident memory of a sub.
// It returns how many bytes of the binary were given back.
func ReleaseCode() (int, error) {
	exe, err := os.Executable()
	if err != nil {
		return 0, fmt.Errorf("release code pages: %w", err)
	}
	smaps, err := os.Open("/proc/self/smaps")
	if err != nil {
		return 0, fmt.Errorf("release code pages: %w", err)
	}
	defer func() { _ = smaps.Close() }() // only read
	released := 0
	var from, to uintptr // of the mapping that the lines are about; 0 for one that is not ours
	s := bufio.NewScanner(smaps)
	for s.Scan() {
		fields := strings.Fields(s.Text())
		switch {
		case len(fields) > 0 && strings.Contains(fields[0], "-"):
			from, to = 0, 0
			if len(fields) != 6 || fields[5] != exe || (fields[1] != "r-xp" && fields[1] != "r--p") {
				continue
			}
			if _, err := fmt.Sscanf(fields[0], "%x-%x", &from, &to); err != nil {
				return released, fmt.Errorf("release code pages: read %q: %w", fields[0], err)
			}
		// A mapping that cannot be written now may have been before: the loader
		// of a dynamically linked binary relocates first and protects then. What
		// was written is in no file.
		case to != 0 && len(fields) == 3 && fields[0] == "Anonymous:" && fields[1] == "0":
			if _, _, errno := unix.Syscall(unix.SYS_MADVISE, from, to-from, unix.MADV_DONTNEED); errno != 0 {
				return released, fmt.Errorf("release code pages: %w", errno)
			}
			released += int(to - from)
		}
	}
	if err := s.Err(); err != nil {
		return released, fmt.Errorf("release code pages: %w", err)
	}
	return released, nil
}

// armVariant is the ARM version that the binary was built for, v6 or v7; empty on anything but 32-bit ARM.
func armVariant() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	for _, s := range info.Settings {
		if s.Key == "GOARM" {
			return "v" + s.Value[:1]
		}
	}
	return ""
}
