package lab

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"
)

// clockChild makes TestClockChild a program that prints the time.
const clockChild = "PICCOLO_TEST_CLOCK"

func TestClockChild(t *testing.T) {
	if os.Getenv(clockChild) == "" {
		return
	}
	began := time.Now()
	fmt.Println("ready")
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		fmt.Println(time.Now().Unix(), time.Since(began).Seconds())
	}
}

// A process's wall clock can be stepped repeatedly, without an effect on its monotonic clock.
func TestStepMovesOnlyTheWallClock(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("StepClock knows amd64 only")
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestClockChild$")
	child.Env = append(os.Environ(), clockChild+"=1")
	in, err := child.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := child.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	// Start can return before the kernel has mapped the child's vDSO.
	if !lines.Scan() {
		t.Fatal("the child has ended before it was ready")
	}
	for _, ahead := range []time.Duration{0, time.Hour, -time.Hour, 10 * 365 * 24 * time.Hour, -10 * 365 * 24 * time.Hour, 0} {
		if err := StepClock(child.Process.Pid, ahead); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(in)
		if !lines.Scan() {
			t.Fatal("the child has ended")
		}
		words := strings.Fields(lines.Text())
		at, err1 := strconv.ParseInt(words[0], 10, 64)
		since, err2 := strconv.ParseFloat(words[1], 64)
		if err1 != nil || err2 != nil {
			t.Fatal(lines.Text())
		}
		if off := time.Unix(at, 0).Sub(time.Now().Add(ahead)).Abs(); off > time.Minute || since < 0 || since > 60 {
			t.Errorf("%v ahead: the clock is %v off, and %v s have passed", ahead, off, since)
		}
	}
	if err := in.Close(); err != nil {
		t.Error(err)
	}
	if err := child.Wait(); err != nil {
		t.Error(err)
	}
}
