package machine

import (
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

// ID returns a hash of the board's serial number, which is stable and unique per board, or "" if the hardware has none.
// It does not use /etc/machine-id, which is copied when an SD card is cloned.
func ID() string {
	for _, name := range []string{"/sys/firmware/devicetree/base/serial-number", "/sys/class/dmi/id/product_uuid"} {
		b, err := os.ReadFile(name)
		serial := strings.ToLower(string(bytes.Trim(b, "\x00 \n\t")))
		if err != nil || strings.Trim(serial, "0-") == "" {
			continue // missing, or an all-zero placeholder
		}
		sum := sha256.Sum256([]byte("piccolo machine " + serial))
		return hex.EncodeToString(sum[:8])
	}
	return ""
}

// Platform returns the platform that this binary runs on.
func Platform() topology.Platform {
	p := topology.Platform{OS: runtime.GOOS, Arch: runtime.GOARCH, Variant: ARMVariant()}
	var u unix.Utsname
	if err := unix.Uname(&u); err == nil {
		p.Kernel = unix.ByteSliceToString(u.Release[:])
	}
	if b, err := os.ReadFile("/sys/firmware/devicetree/base/model"); err == nil {
		p.Model = string(bytes.Trim(b, "\x00 \n"))
	}
	return p
}

// HostName returns the default node name, derived from the host name.
func HostName() (string, error) {
	h, err := os.Hostname()
	if err != nil {
		return "", fmt.Errorf("get host name: %w", err)
	}
	name := topology.NameFrom(h)
	if err := topology.ValidateName(name); err != nil {
		return "", fmt.Errorf("host name %q is not a valid node name: %w; choose one with --name", h, err)
	}
	return name, nil
}

// AddressTo returns the local address used to reach to. It only looks up the route and sends no packet.
func AddressTo(to string) (netip.Addr, error) {
	c, err := net.Dial("udp", to)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("find route to %s: %w", to, err)
	}
	addr, err := netip.ParseAddrPort(c.LocalAddr().String())
	return addr.Addr().Unmap(), errors.Join(err, c.Close())
}

// Address returns the source address of the default route or, failing that, the first address that other machines on
// the local networks can reach.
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
		return netip.Addr{}, errors.New("this machine has no network address: connect it to a network, " +
			"or specify the address with --advertise")
	}
	return own[0].Addr, nil
}

// BootID returns the kernel's ID for the current boot, or "" if it is unavailable.
func BootID() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

// StartID identifies the current boot, and is never empty. It includes the start time of init, because a system
// container keeps its host's boot ID when it reboots.
func StartID() string {
	const startTime = 21 // index in /proc/PID/stat
	id := BootID() + "/"
	stat, _ := os.ReadFile("/proc/1/stat") // the boot ID alone is enough on a board
	if fields := strings.Fields(string(stat)); len(fields) > startTime {
		id += fields[startTime]
	}
	return id
}

// AnyAddress returns the wildcard listen address for port. It is dual-stack if IPv6 is available.
func AnyAddress(port uint16) netip.AddrPort {
	if _, err := os.Stat("/proc/net/if_inet6"); err == nil {
		return netip.AddrPortFrom(netip.IPv6Unspecified(), port)
	}
	return netip.AddrPortFrom(netip.IPv4Unspecified(), port)
}

// Settle flushes the file systems that contain dirs, including writes by other processes. It skips missing directories.
// If ctx is done first, Settle returns and the flush continues in the background.
func Settle(ctx context.Context, dirs ...string) error {
	done := make(chan error, 1)
	go func() { // syncfs cannot be interrupted; the goroutine exits when it returns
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
		return fmt.Errorf("sync %v to disk: %w", dirs, ctx.Err())
	}
}

// ARMVariant returns the ARM version that the binary was built for, v6 or v7, or "" if it is not 32-bit ARM.
func ARMVariant() string {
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
