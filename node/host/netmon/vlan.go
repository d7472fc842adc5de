package netmon

import (
	"strconv"
	"strings"
)

// VLAN splits an interface name such as eth0.20 into its link and its VLAN ID. The ID is 0 for any other name.
func VLAN(name string) (link string, id int) {
	link, number, _ := strings.Cut(name, ".")
	id, err := strconv.Atoi(number)
	if err != nil || link == "" || id < 1 || id > 4094 {
		return name, 0
	}
	return link, id
}
