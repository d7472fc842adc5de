package machine

import (
	"bytes"
	"net"
	"os"
	"strings"

	"piccolo.io/piccolo/topology"
)

// maxMACs cuts off container interfaces, which are listed after the board's own.
const maxMACs = 8

// Hardware returns the serial number and MAC addresses used to match this board to an expected node. Unreadable values
// are omitted.
func Hardware() topology.Hardware {
	var h topology.Hardware
	for _, name := range []string{"/sys/firmware/devicetree/base/serial-number", "/sys/class/dmi/id/product_serial"} {
		b, _ := os.ReadFile(name)
		// Normalize also rejects placeholders such as all zeros or "To Be Filled By O.E.M.".
		e, err := topology.ExpectedNode{Name: "board", Serial: string(bytes.Trim(b, "\x00"))}.Normalize()
		if err == nil {
			h.Serial = e.Serial
			break
		}
	}
	links, _ := net.Interfaces()
	for _, l := range links {
		mac := l.HardwareAddr.String()
		if len(l.HardwareAddr) == 6 && strings.Trim(mac, "0:") != "" && len(h.MACs) < maxMACs {
			h.MACs = append(h.MACs, mac)
		}
	}
	return h
}
