//go:build lab && long

package system

import (
	"bytes"
	"os"
	"path/filepath"
)

// emulatedPC is a PC under software emulation, which is connected only to the lab's switch. Its disk is the file "disk" in the
// workstation's directory. Unlike a lab board, it has firmware, and starts without Piccolo.
type emulatedPC struct {
	*workstation
}

// connectPC adds the PC's port and a DHCP server to the switch, which has its own network namespace.
func connectPC(w *workstation) emulatedPC {
	w.c.t.Helper()
	w.c.Switch().Exec("sh", "-ec", "ip tuntap add pc mode tap; ip link set pc master eth0 up")
	w.c.Switch().Spawn("dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--log-facility=-", "--leasefile-ro", "--port=0",
		"--interface=eth0", "--no-ping", "--dhcp-range=10.77.0.100,10.77.0.199")
	pc := emulatedPC{w}
	w.c.t.Cleanup(func() {
		if w.c.t.Failed() {
			w.c.t.Logf("the PC's console:\n%s", tail(pc.console(), 60))
		}
	})
	return pc
}

// bootDisk does the work of a Raspberry Pi's firmware: it starts the kernel from the disk's first partition.
func (pc emulatedPC) bootDisk(mac, kernelArgs, qemuArgs string) {
	pc.c.t.Helper()
	pc.run(ok(), "rm -rf boot; mkdir boot; mcopy -i disk@@4M '::vmlinuz-*' '::initrd.img-*' ::cmdline.txt boot")
	// With -icount the PC's clock counts instructions, so its timeouts hold however busy this machine is.
	pc.powerOn(mac, `-icount shift=0,sleep=on -kernel boot/vmlinuz-* -initrd boot/initrd.img-* -append "$(cat boot/cmdline.txt) `+kernelArgs+`" `+qemuArgs)
}

// powerOn starts QEMU, which exits when the PC reboots or switches off.
func (pc emulatedPC) powerOn(mac, qemuArgs string) {
	pc.c.t.Helper()
	pc.run(ok(), "rm -f off console")
	pc.c.Switch().Spawn(pc.shell(`trap 'touch off' EXIT; qemu-system-x86_64 -accel tcg -m 640 -nodefaults -nographic -no-reboot ` +
		`-pidfile qemu.pid -serial stdio -device virtio-rng-pci -drive file=disk,format=raw,if=virtio,cache=unsafe ` +
		`-netdev tap,id=lan,ifname=pc,script=no,downscript=no -device virtio-net-pci,netdev=lan,mac=` + mac + " " + qemuArgs + " >console 2>&1")...)
}

func (pc emulatedPC) console() string {
	text, _ := os.ReadFile(filepath.Join(pc.dir, "console")) // empty until QEMU starts
	return string(bytes.ReplaceAll(text, []byte("\x1b"), nil))
}

// awaitOff waits until QEMU has exited, and returns the PC's console.
func (pc emulatedPC) awaitOff() string {
	pc.c.t.Helper()
	pc.awaitFile(filepath.Join(pc.dir, "off"))
	pc.c.t.Log(tail(pc.console(), 5))
	return pc.console()
}
